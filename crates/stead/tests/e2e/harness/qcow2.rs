//! A qcow2 overlay that loses unsynced writes on power loss. QEMU keeps new cluster mappings in memory until the guest
//! syncs, so killing QEMU discards them.

/// The size of a cluster, as a power of two, and in bytes.
const CLUSTER_BITS: u32 = 16;
const CLUSTER_SIZE: usize = 1 << CLUSTER_BITS;
/// The bytes covered by one L1 entry: an L2 table is one cluster of 8-byte offsets.
const BYTES_PER_L1_ENTRY: u64 = (CLUSTER_SIZE * CLUSTER_SIZE / 8) as u64;
/// The length of a version 3 header, and the type of the header extension that names the backing file's format.
const HEADER_LENGTH: u32 = 104;
const BACKING_FORMAT_EXTENSION: u32 = 0xe279_2aca;

/// Returns an empty overlay for a disk of `size` bytes, backed by the file `backing_file` in the same directory
/// (`docs/interop/qcow2.txt` of QEMU).
pub(super) fn empty_overlay(backing_file: &str, format: &str, size: u64) -> Vec<u8> {
    let entries = u32::try_from(size.div_ceil(BYTES_PER_L1_ENTRY)).expect("a disk of some size");
    let length = |text: &str| u32::try_from(text.len()).expect("a short name");
    let extension = 8 + 8 + 8;
    assert!(format.len() <= 8 && entries as usize <= CLUSTER_SIZE / 8, "this is for small disks");
    // The clusters are: the header, the refcount table, the refcount block and the L1 table.
    let offset = |cluster: u64| (cluster * CLUSTER_SIZE as u64).to_be_bytes();
    let header = [
        &b"QFI\xfb\0\0\0\x03"[..],
        &u64::from(HEADER_LENGTH + extension).to_be_bytes(),
        &length(backing_file).to_be_bytes(),
        &CLUSTER_BITS.to_be_bytes(),
        &size.to_be_bytes(),
        // Not encrypted.
        &[0; 4],
        &entries.to_be_bytes(),
        &offset(3),
        &offset(1),
        &1_u32.to_be_bytes(),
        // No snapshots, and no features.
        &[0; 12 + 24],
        // Refcounts have 16 bits.
        &4_u32.to_be_bytes(),
        &HEADER_LENGTH.to_be_bytes(),
        &BACKING_FORMAT_EXTENSION.to_be_bytes(),
        &length(format).to_be_bytes(),
        format.as_bytes(),
        &[0; 8][format.len()..],
        &[0; 8],
        backing_file.as_bytes(),
    ];
    let clusters = [header.concat(), offset(2).to_vec(), [0, 1].repeat(4), Vec::new()];
    clusters
        .into_iter()
        .flat_map(|mut cluster| {
            cluster.resize(CLUSTER_SIZE, 0);
            cluster
        })
        .collect()
}
