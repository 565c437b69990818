//! Answers to system calls as one BPF program for seccomp(2).
//!
//! The kernel runs through the program for each call that there is whenever a container starts, to remember which are
//! always allowed (`seccomp_cache_prepare`), and for the others whenever they are made. It compiles the program each
//! time, too. So it is a binary search, in which calls that follow each other and have the same answer count as one.

use std::collections::BTreeMap;

use libc::{BPF_ABS, BPF_JA, BPF_JEQ, BPF_JGE, BPF_JMP, BPF_JSET, BPF_K, BPF_LD, BPF_RET, BPF_W};
use seccompiler::{BpfProgram, sock_filter};

/// Where `struct seccomp_data` has the number of the call, whose numbers these are, and the arguments.
const NUMBER: u32 = 0;
const ARCHITECTURE: u32 = 4;
const ARGUMENTS: u32 = 16;

/// What a program hears that makes a system call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// The call is made.
    Allowed,
    /// "Function not implemented": programs then try an older call.
    Missing,
    /// The call is made if the lower half of this argument is as it should be.
    AllowedIf(u32, Argument),
}

/// What an argument has to be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Argument {
    /// One of these.
    OneOf(&'static [u32]),
    /// None of these.
    NoneOf(&'static [u32]),
    /// Without any of these bits.
    Without(u32),
}

/// The answers for programs of one architecture. What is not in it is not permitted.
pub(super) struct Table {
    /// `AUDIT_ARCH_…` of linux/audit.h.
    pub(super) architecture: u32,
    /// By number.
    pub(super) answers: BTreeMap<u32, Answer>,
}

/// The program. Whoever calls the kernel as another architecture than these is killed.
pub(super) fn program(tables: &[Table]) -> BpfProgram {
    let mut code = vec![load(ARCHITECTURE)];
    for table in tables {
        let section = section(&table.answers);
        code.push(jump(BPF_JEQ, table.architecture, 1, 0));
        code.push(statement(BPF_JMP | BPF_JA, u32::try_from(section.len()).unwrap_or(u32::MAX)));
        code.extend(section);
    }
    code.push(statement(BPF_RET | BPF_K, libc::SECCOMP_RET_KILL_PROCESS));
    code
}

fn section(answers: &BTreeMap<u32, Answer>) -> Vec<sock_filter> {
    let mut code = Backwards::default();
    // Its first comparison is written last.
    code.search(&rows(answers));
    code.0.push(load(NUMBER));
    code.0.reverse();
    code.0
}

/// Calls that follow each other and have the same answer, by the first of them. Without one they are not permitted.
type Row<'a> = (u32, Option<&'a Answer>);

/// The rows of all numbers that there are.
fn rows(answers: &BTreeMap<u32, Answer>) -> Vec<Row<'_>> {
    let mut rows: Vec<Row<'_>> = vec![(0, None)];
    for (number, answer) in answers {
        rows.pop_if(|(first, _)| first == number);
        if rows.last().is_none_or(|(_, same)| *same != Some(answer)) {
            rows.push((*number, Some(answer)));
        }
        rows.extend(number.checked_add(1).map(|next| (next, None)));
    }
    rows
}

/// Code that is written from its end, since jumps only go forward. Places in it are counted from there.
#[derive(Default)]
struct Backwards(Vec<sock_filter>);

impl Backwards {
    /// A binary search among the rows; answers with where it begins.
    fn search(&mut self, rows: &[Row<'_>]) -> usize {
        if let [(_, answer)] = rows {
            return self.answer(*answer);
        }
        let (low, high) = rows.split_at(rows.len() / 2);
        let places = [self.search(high), self.search(low)].map(|place| self.within_reach(place));
        let [if_high, if_low] = places.map(|place| length(&self.0[place + 1..]));
        self.put([jump(BPF_JGE, high[0].0, if_high, if_low)])
    }

    /// Where a call gets its answer. One that does not look at arguments stands once.
    fn answer(&mut self, answer: Option<&Answer>) -> usize {
        let said = match answer {
            Some(Answer::AllowedIf(argument, what)) => return self.put(check(*argument, what)),
            Some(Answer::Allowed) => allow(),
            Some(Answer::Missing) => refuse(libc::ENOSYS),
            None => refuse(libc::EPERM),
        };
        self.0.iter().rposition(|there| *there == said).unwrap_or_else(|| self.put([said]))
    }

    /// A place that leads to this one, and that a comparison can jump to: also over one more of the kind.
    fn within_reach(&mut self, place: usize) -> usize {
        match self.0.len() - place - 1 {
            near if near < usize::from(u8::MAX) => place,
            far => self.put([statement(BPF_JMP | BPF_JA, u32::try_from(far).unwrap_or(u32::MAX))]),
        }
    }

    /// Puts code in front of what is there; answers with where it begins.
    fn put(&mut self, code: impl IntoIterator<Item = sock_filter, IntoIter: DoubleEndedIterator>) -> usize {
        self.0.extend(code.into_iter().rev());
        self.0.len() - 1
    }
}

fn check(argument: u32, what: &Argument) -> Vec<sock_filter> {
    // Of all machines that have a table the lower half comes first.
    let mut code = vec![load(ARGUMENTS + 8 * argument)];
    let (found, else_) = match what {
        Argument::OneOf(_) => (allow(), refuse(libc::EPERM)),
        Argument::NoneOf(_) | Argument::Without(_) => (refuse(libc::EPERM), allow()),
    };
    let (test, values) = match what {
        Argument::OneOf(values) | Argument::NoneOf(values) => (BPF_JEQ, *values),
        Argument::Without(bits) => (BPF_JSET, std::slice::from_ref(bits)),
    };
    code.extend(values.iter().flat_map(|value| [jump(test, *value, 0, 1), found.clone()]));
    code.push(else_);
    code
}

fn length(code: &[sock_filter]) -> u8 {
    u8::try_from(code.len()).expect("it is within the reach of a jump")
}

fn statement(code: u32, k: u32) -> sock_filter {
    // All codes of classic BPF have 16 bits.
    sock_filter { code: code as u16, jt: 0, jf: 0, k }
}

fn load(offset: u32) -> sock_filter {
    statement(BPF_LD | BPF_W | BPF_ABS, offset)
}

/// Compares, and passes over so many instructions when that is true or false.
fn jump(test: u32, with: u32, if_true: u8, if_false: u8) -> sock_filter {
    sock_filter { jt: if_true, jf: if_false, ..statement(BPF_JMP | test | BPF_K, with) }
}

fn allow() -> sock_filter {
    statement(BPF_RET | BPF_K, libc::SECCOMP_RET_ALLOW)
}

fn refuse(errno: i32) -> sock_filter {
    statement(BPF_RET | BPF_K, libc::SECCOMP_RET_ERRNO | errno.unsigned_abs())
}

/// What the kernel does with the program.
#[cfg(test)]
pub(super) fn run(program: &BpfProgram, architecture: u32, number: u32, arguments: [u32; 2]) -> u32 {
    let (mut at, mut held) = (0, 0);
    loop {
        let sock_filter { code, jt, jf, k } = program[at].clone();
        let code = u32::from(code);
        at += 1;
        let is_true = match code {
            _ if code == BPF_RET | BPF_K => return k,
            _ if code == BPF_LD | BPF_W | BPF_ABS => {
                held = match k {
                    NUMBER => number,
                    ARCHITECTURE => architecture,
                    _ => arguments[(k - ARGUMENTS) as usize / 8],
                };
                continue;
            }
            _ if code == BPF_JMP | BPF_JA => {
                at += k as usize;
                continue;
            }
            _ if code == BPF_JMP | BPF_JEQ | BPF_K => held == k,
            _ if code == BPF_JMP | BPF_JGE | BPF_K => held >= k,
            _ if code == BPF_JMP | BPF_JSET | BPF_K => held & k != 0,
            _ => panic!("no such instruction: {code:#x}"),
        };
        at += usize::from(if is_true { jt } else { jf });
    }
}

#[cfg(test)]
mod tests {
    use apimachinery::inject::Random;

    use super::*;

    const ARCH: u32 = 7;

    /// The answer to each call below 3,000 is drawn; `stays` in a hundred have that of the one before.
    fn drawn(seed: u64, stays: u64) -> BTreeMap<u32, Answer> {
        let checked = Answer::AllowedIf(1, Argument::OneOf(&[5]));
        let kinds = [None, Some(Answer::Allowed), Some(Answer::Missing), Some(checked)];
        let (random, mut kind) = (Random::seeded(seed), 0);
        let answer = |number| {
            if random.below(100) >= stays {
                kind = usize::try_from(random.below(4)).unwrap();
            }
            Some((number, kinds[kind].clone()?))
        };
        (0..3000).chain([u32::MAX]).filter_map(answer).collect()
    }

    #[test]
    fn each_call_gets_the_answer_of_the_table_however_far_the_jumps_are() {
        for (seed, stays) in [(1, 0), (2, 50), (3, 80), (4, 90), (5, 99), (6, 100)] {
            let answers = drawn(seed, stays);
            let program = program(&[Table { architecture: ARCH, answers: answers.clone() }]);
            for number in (0..3010).chain([1 << 30, u32::MAX - 1, u32::MAX]) {
                let wanted = match answers.get(&number) {
                    Some(Answer::Allowed) => [allow(), allow()],
                    Some(Answer::Missing) => [refuse(libc::ENOSYS), refuse(libc::ENOSYS)],
                    Some(Answer::AllowedIf(..)) => [allow(), refuse(libc::EPERM)],
                    None => [refuse(libc::EPERM), refuse(libc::EPERM)],
                };
                let found = [5, 6].map(|argument| run(&program, ARCH, number, [0, argument]));
                assert_eq!(found, wanted.map(|answer| answer.k), "call {number} of seed {seed}");
            }
            assert_eq!(run(&program, ARCH + 1, 0, [0, 0]), libc::SECCOMP_RET_KILL_PROCESS);
        }
    }
}
