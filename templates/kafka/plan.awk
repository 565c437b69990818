# Assigns all partitions to the first `count` brokers, whose volumes have `capacity` bytes. It reads the survey of
# scale.sh, and prints "TOPIC INDEX REPLICAS" for each partition that changes, or why that is impossible.
#
# In order of importance: a partition's replicas are on different nodes; each topic is spread evenly; so are all topics
# together. The first replica is the preferred leader. The result is stable: planning again changes nothing.

function refuse(reason) {
  print reason
  exit 1
}

# Returns the number of the partition's other replicas on the node of broker `b`, or `count` if `b` has one
function neighbours(p, slot, b,  other, found) {
  for (other = 1; other <= factor[p]; other++) {
    if (other == slot) continue
    if (replica[p, other] == b) return count
    if (rack[replica[p, other]] == rack[b]) found++
  }
  return found + 0
}

# The space that a move frees does not count, because all moves run at the same time
function has_room(p, b) { return !size[p] || (size[p] <= room[b] && size[p] <= free[disk[b]]) }

# Returns whether a replica or a leadership evens out `load` if it passes from broker `from` to `to`
function evens_out(load, p, from, to,  gap) {
  gap = load[topic[p], from] - load[topic[p], to]
  return gap > 1 || (gap == 1 && load[from] - load[to] > 1)
}

function add(load, p, b, amount) {
  load[topic[p], b] += amount
  load[b] += amount
}

# Returns the best other broker for a replica, or -1. It accepts no closer neighbours for lack of room
function best_broker(p, slot,  b, fewest, best, gap) {
  fewest = count - 1
  for (b = 0; b < count; b++) if (neighbours(p, slot, b) < fewest) fewest = neighbours(p, slot, b)
  best = -1
  for (b = 0; b < count; b++) {
    if (b == replica[p, slot] || neighbours(p, slot, b) != fewest || !has_room(p, b)) continue
    gap = replicas[topic[p], best] - replicas[topic[p], b]
    if (best < 0 || gap > 0 || (gap == 0 && replicas[b] < replicas[best])) best = b
  }
  return best
}

function move(p, slot, to) {
  add(replicas, p, replica[p, slot], -1)
  add(replicas, p, to, 1)
  replica[p, slot] = to
  room[to] -= size[p]
  free[disk[to]] -= size[p]
}

function empty_leaving_brokers(  p, slot, to) {
  for (p = 1; p <= total; p++) {
    if (factor[p] > count) {
      refuse("the topic " topic[p] " has a replication factor of " factor[p] ": keep that many brokers, or lower it")
    }
  }
  for (p = 1; p <= total; p++) for (slot = 1; slot <= factor[p]; slot++) {
    if (replica[p, slot] < count) continue
    to = best_broker(p, slot)
    if (to < 0) {
      refuse(sprintf("no remaining broker has room for partition %s of the topic %s (%.0fMi): raise --size, free " \
        "space on the nodes, or delete messages", number[p], topic[p], size[p] / 1048576))
    }
    move(p, slot, to)
  }
}

function spread_replicas(  p, slot, from, to, gain, changes) {
  for (p = 1; p <= total; p++) for (slot = 1; slot <= factor[p]; slot++) {
    from = replica[p, slot]
    to = best_broker(p, slot)
    if (to < 0) continue
    gain = neighbours(p, slot, from) - neighbours(p, slot, to)
    if (gain > 0 || (gain == 0 && evens_out(replicas, p, from, to))) {
      move(p, slot, to)
      changes++
    }
  }
  return changes
}

function spread_leaders(  p, slot, from, to, changes) {
  for (p = 1; p <= total; p++) for (slot = 2; slot <= factor[p]; slot++) {
    from = replica[p, 1]
    to = replica[p, slot]
    if (!evens_out(leaders, p, from, to)) continue
    add(leaders, p, from, -1)
    add(leaders, p, to, 1)
    replica[p, 1] = to
    replica[p, slot] = from
    changes++
  }
  return changes
}

$1 == "broker" { rack[$2] = $3 }
$1 == "move" { removing[$2, $3] = "," $6 "," }
$1 == "size" {
  used[$5] += $4
  if ($4 > largest[$2, $3]) largest[$2, $3] = $4 + 0
}
# A tenth stays free. A file system that is much larger than the volume is shared by the brokers of a node
$1 == "disk" {
  room[$5] = capacity * 0.9 - used[$5]
  disk[$5] = $2 > capacity * 1.5 ? "node " rack[$5] : $5
  free[disk[$5]] = $3 * 0.9
}
$1 == "partition" {
  topic[++total] = $2
  number[total] = $3
  size[total] = largest[$2, $3]
  current[total] = $5
  listed = split($5, ids, ",")
  for (i = 1; i <= listed; i++) {
    if (index(removing[$2, $3], "," ids[i] ",")) continue
    replica[total, ++factor[total]] = ids[i] + 0
    add(replicas, total, ids[i], 1)
  }
}
END {
  count += 0
  empty_leaving_brokers()
  while (spread_replicas()) continue
  for (p = 1; p <= total; p++) add(leaders, p, replica[p, 1], 1)
  while (spread_leaders()) continue
  for (p = 1; p <= total; p++) {
    planned = replica[p, 1] ""
    for (i = 2; i <= factor[p]; i++) planned = planned "," replica[p, i]
    if (planned != current[p]) print topic[p], number[p], planned
  }
}
