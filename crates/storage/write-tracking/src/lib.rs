//! Tracks the written blocks of files on ext4 and XFS.
