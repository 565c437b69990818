# Decodes the response to `request`, from the decimal bytes that od prints. Fails if it is incomplete or has an error.
# Lists have commas, and "-" is the empty one.
#
#   brokers      broker ID RACK IS_FENCED
#   cluster      cluster ID
#   partitions   partition TOPIC INDEX LEADER REPLICAS IN_SYNC     LEADER is -1 if there is none
#   moves        move TOPIC INDEX REPLICAS ADDING REMOVING
#   voters       voter ID HAS_ALL_COMMITTED_RECORDS
#   disk         size TOPIC INDEX BYTES, and disk TOTAL_BYTES FREE_BYTES IS_CORDONED

function byte() {
  if (position >= total) exit 1
  return bytes[++position]
}
function integer(width,  value) {
  value = byte()
  if (value > 127) value -= 256
  while (--width) value = value * 256 + byte()
  return value
}
function varint(  value, scale, part) {
  for (scale = 1; (part = byte()) > 127; scale *= 128) value += (part - 128) * scale
  return value + part * scale
}
# The length of an array or a string, or -1 for null
function count() { return varint() - 1 }
function skip(width) { while (width-- > 0) byte() }
function string(  left, text) {
  for (left = count(); left > 0; left--) text = text sprintf("%c", byte())
  return text == "" ? "-" : text
}
function list(  left, text) {
  for (left = count(); left > 0; left--) text = text "," integer(4)
  return text == "" ? "-" : substr(text, 2)
}
function skip_tags(  left) {
  for (left = varint(); left > 0; left--) { varint(); skip(varint()) }
}
function check_error() { if (integer(2)) exit 1 }

function cluster_id() { skip(4); check_error(); string(); skip(1); return string() }
function brokers(  left, id, rack) {
  cluster_id(); skip(4)
  for (left = count(); left > 0; left--) {
    id = integer(4); string(); skip(4); rack = string()
    print "broker", id, rack, byte()
    skip_tags()
  }
}
function partitions(  topics, left, topic, number, leader, replicas) {
  skip(4)
  for (left = count(); left > 0; left--) { skip(4); string(); skip(4); string(); skip_tags() }
  string(); skip(4)
  for (topics = count(); topics > 0; topics--) {
    check_error(); topic = string(); skip(17)
    for (left = count(); left > 0; left--) {
      skip(2); number = integer(4); leader = integer(4); skip(4); replicas = list()
      print "partition", topic, number, leader, replicas, list()
      list(); skip_tags()
    }
    skip(4); skip_tags()
  }
}
function moves(  topics, left, topic, number, replicas, adding) {
  skip(4); check_error(); string()
  for (topics = count(); topics > 0; topics--) {
    topic = string()
    for (left = count(); left > 0; left--) {
      number = integer(4); replicas = list(); adding = list()
      print "move", topic, number, replicas, adding, list()
      skip_tags()
    }
    skip_tags()
  }
}
function voters(  left, committed, id, end) {
  check_error(); count(); string(); count(); skip(4); check_error(); skip(8)
  committed = integer(8)
  for (left = count(); left > 0; left--) {
    id = integer(4); end = integer(8)
    print "voter", id, (committed >= 0 && end >= committed)
    skip_tags()
  }
}
function disk(  topics, left, topic, number, capacity, free) {
  skip(4); check_error(); count(); check_error(); string()
  for (topics = count(); topics > 0; topics--) {
    topic = string()
    for (left = count(); left > 0; left--) {
      number = integer(4)
      printf "size %s %d %.0f\n", topic, number, integer(8)
      skip(9); skip_tags()
    }
    skip_tags()
  }
  capacity = integer(8); free = integer(8)
  printf "disk %.0f %.0f %d\n", capacity, free, byte()
}

{ for (i = 1; i <= NF; i++) bytes[++total] = $i + 0 }
END {
  skip(4); skip_tags()
  if (request == "brokers") brokers()
  if (request == "cluster") print "cluster", cluster_id()
  if (request == "partitions") partitions()
  if (request == "moves") moves()
  if (request == "voters") voters()
  if (request == "disk") disk()
}
