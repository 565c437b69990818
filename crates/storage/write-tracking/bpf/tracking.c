// SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only
//
// Records the writes to one block device. The kernel lets only GPL-compatible programs read its structures, so this
// file has two licences. `cargo xtask bpf --write` compiles it to tracking.o, for all little-endian architectures.

typedef unsigned int u32;
typedef unsigned long long u64;

#define SECTION(name) __attribute__((section(name), used))
#define INLINE static inline __attribute__((always_inline))
// The loader takes the offsets of the fields from the running kernel.
#define RELOCATED __attribute__((preserve_access_index))
#define READ(field) ({ typeof(field) value; probe_read_kernel(&value, sizeof(value), &(field)); value; })

static void *(*const map_lookup_elem)(void *map, const void *key) = (void *)1;
static long (*const probe_read_kernel)(void *to, u32 size, const void *from) = (void *)113;
static long (*const loop)(u32 count, void *callback, void *context, u64 flags) = (void *)181;

struct gendisk { struct block_device *part0; } RELOCATED;
struct block_device { u32 bd_dev; struct gendisk *bd_disk; } RELOCATED;
struct bvec_iter { u64 bi_sector; u32 bi_size; } RELOCATED;
struct bio { struct block_device *bi_bdev; u32 bi_opf; struct bvec_iter bi_iter; } RELOCATED;
struct super_block { u32 s_dev; } RELOCATED;
struct address_space { struct inode *host; } RELOCATED;
struct inode { struct super_block *i_sb; struct address_space *i_mapping; u64 i_ino; struct address_space i_data; } RELOCATED;

// The loader sets these. A partition is a range of sectors of its disk.
const volatile u64 DEVICE = 0, DISK = 0, FIRST_SECTOR = 0, END_SECTOR = 0, WORDS = 1;

// One bit for each 4 KiB. On a large device, blocks share a bit.
struct {
    int (*type)[2];         // BPF_MAP_TYPE_ARRAY
    int (*map_flags)[1024]; // BPF_F_MMAPABLE
    int (*max_entries)[1];
    u32 *key;
    u64 *value;
} written SECTION(".maps");

struct counters { u64 history, holes, remaps; };

// The tracked files, by inode number. Only stead adds entries.
struct {
    int (*type)[1];      // BPF_MAP_TYPE_HASH
    int (*map_flags)[1]; // BPF_F_NO_PREALLOC
    int (*max_entries)[65536];
    u64 *key;
    struct counters *value;
} files SECTION(".maps");

struct blocks { u64 first, last; };

static long mark_word(u32 index, struct blocks *blocks)
{
    u64 word = blocks->first / 64 + index, bits = ~0ULL;
    if (index == 0)
        bits <<= blocks->first % 64;
    if (word == blocks->last / 64)
        bits &= ~0ULL >> (63 - blocks->last % 64);
    u32 key = word % WORDS;
    u64 *value = map_lookup_elem(&written, &key);
    if (value)
        __sync_fetch_and_or(value, bits);
    return 0;
}

SECTION("raw_tp/write") int stead_write(u64 *arguments)
{
    struct bio *bio = (void *)arguments[0];
    // Operations that change data are odd, including discards and zeroing (op_is_write).
    if (!(READ(bio->bi_opf) & 1))
        return 0;
    struct block_device *device = READ(bio->bi_bdev);
    struct gendisk *disk = READ(device->bd_disk);
    device = READ(disk->part0);
    if (READ(device->bd_dev) != DISK)
        return 0;
    // blk_partition_remap has already made the sector relative to the disk.
    u64 start = READ(bio->bi_iter.bi_sector), end = start + READ(bio->bi_iter.bi_size) / 512;
    if (start < FIRST_SECTOR)
        start = FIRST_SECTOR;
    if (end > END_SECTOR)
        end = END_SECTOR;
    if (start >= end)
        return 0;
    struct blocks blocks = { (start - FIRST_SECTOR) / 8, (end - 1 - FIRST_SECTOR) / 8 };
    loop(blocks.last / 64 - blocks.first / 64 + 1, mark_word, &blocks, 0);
    return 0;
}

// ext4 passes an inode, and XFS a structure that contains one. XFS is usually a module, whose types the loader does not
// know, so the inode is recognized by its pointer to its own mapping.
INLINE struct counters *counters_of(u64 address)
{
#pragma nounroll
    for (int offset = 0; offset < 1024; offset += 8) {
        struct inode *inode = (void *)(address + offset);
        if (READ(inode->i_mapping) != &inode->i_data)
            continue;
        struct super_block *super = READ(inode->i_sb);
        u64 number = READ(inode->i_ino);
        return READ(super->s_dev) == DEVICE ? map_lookup_elem(&files, &number) : 0;
    }
    return 0;
}

SECTION("raw_tp/hole") int stead_hole(u64 *arguments)
{
    struct counters *counters = counters_of(arguments[0]);
    if (counters)
        __sync_fetch_and_add(&counters->holes, 1);
    return 0;
}

SECTION("raw_tp/remap") int stead_remap(u64 *arguments)
{
    struct counters *counters = counters_of(arguments[0]);
    if (counters)
        __sync_fetch_and_add(&counters->remaps, 1);
    return 0;
}

char LICENSE[] SECTION("license") = "GPL";
