//! A disk that loses what was not synced when its machine loses its power: a layer in QEMU's format qcow2. Where a
//! cluster of it lies is written down when the machine syncs, and kept in QEMU's memory until then, which is killed
//! with the machine.

/// The size of a cluster, as a power of two, and in bytes.
const CLUSTER_BITS: u32 = 16;
const CLUSTER_SIZE: usize = 1 << CLUSTER_BITS;
/// How much of the disk one entry of the first table stands for: a cluster full of clusters' places, 8 bytes each.
const BYTES_PER_L1_ENTRY: u64 = (CLUSTER_SIZE * CLUSTER_SIZE / 8) as u64;
/// The length of a header of version 3, and the name of what says the format of the layer below.
const HEADER_LENGTH: u32 = 104;
const BACKING_FORMAT_EXTENSION: u32 = 0xe279_2aca;

/// A layer of a disk of so many bytes in which nothing was written yet: all is as in the file `backing_file`, which is
/// beside it (`docs/interop/qcow2.txt` of QEMU).
pub(super) fn empty_overlay(backing_file: &str, format: &str, size: u64) -> Vec<u8> {
    let entries = u32::try_from(size.div_ceil(BYTES_PER_L1_ENTRY)).expect("a disk of some size");
    let length = |text: &str| u32::try_from(text.len()).expect("a short name");
    let extension = 8 + 8 + 8;
    assert!(format.len() <= 8 && entries as usize <= CLUSTER_SIZE / 8, "this is for small disks");
    // The clusters: this header; the table of tables of how often clusters are used; that table; the first table of
    // clusters' places.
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
        // Numbers of 16 bits say how often a cluster is used.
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
