//! The copier binary; its arguments are `JOB DIR`. See [`execute_job`].

use std::fs::OpenOptions;
use std::io;
use std::path::Path;

use move_agent::execute_job;

fn main() -> io::Result<()> {
    let args: Vec<String> = std::env::args().collect();
    let [program, job, root] = args.as_slice() else {
        return Err(io::Error::other("usage: copier index|diff|apply DIR, or listen|meet|reach ADDRESS"));
    };
    // Lock the directory, because a copier whose connection was lost may still be running.
    let lock = Path::new(program).with_file_name(format!("{}.lock", root.replace('/', "-")));
    let lock = OpenOptions::new().create(true).append(true).open(lock)?;
    lock.lock()?;
    execute_job(job, Path::new(root), io::stdin().lock(), io::stdout().lock())
}
