//! Chooses how a volume gets the content of a packed copy.

/// The way to replace a volume's data.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Method {
    Unpack,
    /// A patch, unless its undo journal exceeds this many bytes.
    Patch(u64),
    /// Neither fits without this many more bytes.
    Neither(u64),
}

/// The sizes that are known without reading any file, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizes {
    /// The data of the copy.
    pub(super) copy: u64,
    /// The data of the volume.
    pub(super) volume: u64,
    /// The blocks of the copy that the volume's latest snapshot lacks.
    pub(super) older: u64,
}

/// Returns whether a copy takes at most half of the space, which other volumes of the group may need too.
pub(super) fn leaves_space(available: u64, copy_space: u64) -> bool {
    copy_space <= available / 2
}

/// Chooses the method that writes less. A patch writes each changed block twice: to the journal and to the volume.
pub(super) fn cheaper(sizes: Sizes) -> Method {
    let known_writes = sizes.older.max(sizes.copy.saturating_sub(sizes.volume));
    let journal = sizes.copy.saturating_sub(known_writes) / 2;
    // A patch reads the whole volume, and writes while the pods are down.
    let is_mostly_different = known_writes > sizes.copy / 2 || sizes.volume / 2 > sizes.copy;
    if is_mostly_different || journal == 0 { Method::Unpack } else { Method::Patch(journal) }
}

/// Chooses the method that needs less space. `patch_space` is `None` if a patch is impossible.
pub(super) fn smaller(available: u64, copy_space: u64, patch_space: Option<u64>) -> Method {
    match patch_space.filter(|bytes| *bytes < copy_space) {
        Some(bytes) if bytes <= available => Method::Patch(u64::MAX),
        None if copy_space <= available => Method::Unpack,
        smaller => Method::Neither(smaller.unwrap_or(copy_space) - available),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patch_is_tried_unless_most_of_the_data_differs() {
        for (copy, volume, older, expected) in [
            (100, 100, 0, Method::Patch(50)),
            (100, 100, 40, Method::Patch(30)),
            (100, 100, 60, Method::Unpack),
            (100, 80, 0, Method::Patch(40)),
            (100, 10, 0, Method::Unpack),
            (100, 300, 0, Method::Unpack),
            (0, 0, 0, Method::Unpack),
        ] {
            let sizes = Sizes { copy, volume, older };
            assert_eq!(cheaper(sizes), expected, "{sizes:?}");
        }
    }

    #[test]
    fn smaller_method_is_used_if_space_is_low() {
        assert!(leaves_space(30, 15) && !leaves_space(30, 20));
        for (copy_space, patch_space, expected) in [
            (20, Some(1), Method::Patch(u64::MAX)),
            (20, Some(25), Method::Unpack),
            (30, None, Method::Unpack),
            (100, Some(30), Method::Patch(u64::MAX)),
            (100, Some(42), Method::Neither(12)),
            (40, Some(300), Method::Neither(10)),
            (100, None, Method::Neither(70)),
        ] {
            assert_eq!(smaller(30, copy_space, patch_space), expected);
        }
    }
}
