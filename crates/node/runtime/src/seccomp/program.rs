//! Compiles per-syscall actions into one BPF program for seccomp(2).
//!
//! At each container start the kernel compiles the program and evaluates it for every syscall, to cache those that are
//! always allowed (`seccomp_cache_prepare`). Others are evaluated on each call. The program is therefore a binary
//! search over ranges of consecutive syscalls with the same action.

use std::collections::BTreeMap;

use libc::{BPF_ABS, BPF_JA, BPF_JEQ, BPF_JGE, BPF_JMP, BPF_JSET, BPF_K, BPF_LD, BPF_RET, BPF_W};
use seccompiler::{BpfProgram, sock_filter};

/// The offsets of the syscall number, architecture and arguments in `struct seccomp_data`.
const NUMBER: u32 = 0;
const ARCHITECTURE: u32 = 4;
const ARGUMENTS: u32 = 16;

/// The filter's action for a syscall.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SyscallAction {
    /// Allow the syscall.
    Allowed,
    /// Return ENOSYS, so that programs fall back to an older syscall.
    NotImplemented,
    /// Allow the syscall if the low 32 bits of this argument meet the condition.
    AllowedIf(u32, Argument),
}

/// A condition on a syscall argument.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Argument {
    /// Equals one of these values.
    OneOf(&'static [u32]),
    /// Equals none of these values.
    NoneOf(&'static [u32]),
    /// Without any of these bits.
    Without(u32),
}

/// The actions for one architecture. Unlisted syscalls return EPERM.
pub(super) struct Table {
    /// `AUDIT_ARCH_…` of linux/audit.h.
    pub(super) architecture: u32,
    /// The actions by syscall number.
    pub(super) actions: BTreeMap<u32, SyscallAction>,
}

/// Builds the program. A syscall from an unlisted architecture kills the process.
pub(super) fn program(tables: &[Table]) -> BpfProgram {
    let mut code = vec![load(ARCHITECTURE)];
    for table in tables {
        let section = section(&table.actions);
        code.push(jump(BPF_JEQ, table.architecture, 1, 0));
        code.push(statement(BPF_JMP | BPF_JA, u32::try_from(section.len()).unwrap_or(u32::MAX)));
        code.extend(section);
    }
    code.push(statement(BPF_RET | BPF_K, libc::SECCOMP_RET_KILL_PROCESS));
    code
}

fn section(actions: &BTreeMap<u32, SyscallAction>) -> Vec<sock_filter> {
    let mut code = ReverseAssembler::default();
    // The first comparison of the search is emitted last.
    code.search(&to_ranges(actions));
    code.0.push(load(NUMBER));
    code.0.reverse();
    code.0
}

/// A range of consecutive syscalls, as its first number and its action. `None` means EPERM.
type SyscallRange<'a> = (u32, Option<&'a SyscallAction>);

/// Partitions all syscall numbers into ranges.
fn to_ranges(actions: &BTreeMap<u32, SyscallAction>) -> Vec<SyscallRange<'_>> {
    let mut ranges: Vec<SyscallRange<'_>> = vec![(0, None)];
    for (number, action) in actions {
        ranges.pop_if(|(first, _)| first == number);
        if ranges.last().is_none_or(|(_, same)| *same != Some(action)) {
            ranges.push((*number, Some(action)));
        }
        ranges.extend(number.checked_add(1).map(|next| (next, None)));
    }
    ranges
}

/// Assembles code in reverse, because BPF only jumps forward. Positions count from the end.
#[derive(Default)]
struct ReverseAssembler(Vec<sock_filter>);

impl ReverseAssembler {
    /// Emits a binary search over the ranges and returns its position.
    fn search(&mut self, ranges: &[SyscallRange<'_>]) -> usize {
        if let [(_, action)] = ranges {
            return self.emit_action(*action);
        }
        let (low, high) = ranges.split_at(ranges.len() / 2);
        let positions = [self.search(high), self.search(low)].map(|position| self.jump_target(position));
        let [if_high, if_low] = positions.map(|position| length(&self.0[position + 1..]));
        self.prepend([jump(BPF_JGE, high[0].0, if_high, if_low)])
    }

    /// Emits an action and returns its position. Unconditional returns are reused.
    fn emit_action(&mut self, action: Option<&SyscallAction>) -> usize {
        let instruction = match action {
            Some(SyscallAction::AllowedIf(argument, condition)) => {
                return self.prepend(check(*argument, condition));
            }
            Some(SyscallAction::Allowed) => allow(),
            Some(SyscallAction::NotImplemented) => deny(libc::ENOSYS),
            None => deny(libc::EPERM),
        };
        self.0
            .iter()
            .rposition(|existing| *existing == instruction)
            .unwrap_or_else(|| self.prepend([instruction]))
    }

    /// Returns a position that a conditional jump can reach, adding a trampoline if needed. Leaves space for one more
    /// trampoline.
    fn jump_target(&mut self, position: usize) -> usize {
        match self.0.len() - position - 1 {
            near if near < usize::from(u8::MAX) => position,
            far => self.prepend([statement(BPF_JMP | BPF_JA, u32::try_from(far).unwrap_or(u32::MAX))]),
        }
    }

    /// Prepends code and returns its position.
    fn prepend(
        &mut self,
        code: impl IntoIterator<Item = sock_filter, IntoIter: DoubleEndedIterator>,
    ) -> usize {
        self.0.extend(code.into_iter().rev());
        self.0.len() - 1
    }
}

fn check(argument: u32, condition: &Argument) -> Vec<sock_filter> {
    // All supported architectures are little-endian.
    let mut code = vec![load(ARGUMENTS + 8 * argument)];
    let (on_match, else_) = match condition {
        Argument::OneOf(_) => (allow(), deny(libc::EPERM)),
        Argument::NoneOf(_) | Argument::Without(_) => (deny(libc::EPERM), allow()),
    };
    let (test, values) = match condition {
        Argument::OneOf(values) | Argument::NoneOf(values) => (BPF_JEQ, *values),
        Argument::Without(bits) => (BPF_JSET, std::slice::from_ref(bits)),
    };
    code.extend(values.iter().flat_map(|value| [jump(test, *value, 0, 1), on_match.clone()]));
    code.push(else_);
    code
}

fn length(code: &[sock_filter]) -> u8 {
    u8::try_from(code.len()).expect("the target is within jump range")
}

fn statement(code: u32, k: u32) -> sock_filter {
    // All codes of classic BPF have 16 bits.
    sock_filter { code: code as u16, jt: 0, jf: 0, k }
}

fn load(offset: u32) -> sock_filter {
    statement(BPF_LD | BPF_W | BPF_ABS, offset)
}

/// Returns a conditional jump that skips `if_true` or `if_false` instructions.
fn jump(test: u32, operand: u32, if_true: u8, if_false: u8) -> sock_filter {
    sock_filter { jt: if_true, jf: if_false, ..statement(BPF_JMP | test | BPF_K, operand) }
}

fn allow() -> sock_filter {
    statement(BPF_RET | BPF_K, libc::SECCOMP_RET_ALLOW)
}

fn deny(errno: i32) -> sock_filter {
    statement(BPF_RET | BPF_K, libc::SECCOMP_RET_ERRNO | errno.unsigned_abs())
}

/// Interprets the program as the kernel would.
#[cfg(test)]
pub(super) fn run(program: &BpfProgram, architecture: u32, number: u32, arguments: [u32; 2]) -> u32 {
    let (mut pc, mut accumulator) = (0, 0);
    loop {
        let sock_filter { code, jt, jf, k } = program[pc].clone();
        let code = u32::from(code);
        pc += 1;
        let is_true = match code {
            _ if code == BPF_RET | BPF_K => return k,
            _ if code == BPF_LD | BPF_W | BPF_ABS => {
                accumulator = match k {
                    NUMBER => number,
                    ARCHITECTURE => architecture,
                    _ => arguments[(k - ARGUMENTS) as usize / 8],
                };
                continue;
            }
            _ if code == BPF_JMP | BPF_JA => {
                pc += k as usize;
                continue;
            }
            _ if code == BPF_JMP | BPF_JEQ | BPF_K => accumulator == k,
            _ if code == BPF_JMP | BPF_JGE | BPF_K => accumulator >= k,
            _ if code == BPF_JMP | BPF_JSET | BPF_K => accumulator & k != 0,
            _ => panic!("no such instruction: {code:#x}"),
        };
        pc += usize::from(if is_true { jt } else { jf });
    }
}

#[cfg(test)]
mod tests {
    use apimachinery::inject::Random;

    use super::*;

    const ARCH: u32 = 7;

    /// Returns random actions for syscalls below 3,000, with a `repeat_percent` percent chance of repeating the
    /// previous one.
    fn random_actions(seed: u64, repeat_percent: u64) -> BTreeMap<u32, SyscallAction> {
        let checked = SyscallAction::AllowedIf(1, Argument::OneOf(&[5]));
        let kinds = [None, Some(SyscallAction::Allowed), Some(SyscallAction::NotImplemented), Some(checked)];
        let (random, mut kind) = (Random::seeded(seed), 0);
        let action = |number| {
            if random.below(100) >= repeat_percent {
                kind = usize::try_from(random.below(4)).unwrap();
            }
            Some((number, kinds[kind].clone()?))
        };
        (0..3000).chain([u32::MAX]).filter_map(action).collect()
    }

    #[test]
    fn program_matches_table_even_with_long_jumps() {
        for (seed, repeat_percent) in [(1, 0), (2, 50), (3, 80), (4, 90), (5, 99), (6, 100)] {
            let actions = random_actions(seed, repeat_percent);
            let program = program(&[Table { architecture: ARCH, actions: actions.clone() }]);
            for number in (0..3010).chain([1 << 30, u32::MAX - 1, u32::MAX]) {
                let expected = match actions.get(&number) {
                    Some(SyscallAction::Allowed) => [allow(), allow()],
                    Some(SyscallAction::NotImplemented) => [deny(libc::ENOSYS), deny(libc::ENOSYS)],
                    Some(SyscallAction::AllowedIf(..)) => [allow(), deny(libc::EPERM)],
                    None => [deny(libc::EPERM), deny(libc::EPERM)],
                };
                let actual = [5, 6].map(|argument| run(&program, ARCH, number, [0, argument]));
                assert_eq!(actual, expected.map(|action| action.k), "call {number} of seed {seed}");
            }
            assert_eq!(run(&program, ARCH + 1, 0, [0, 0]), libc::SECCOMP_RET_KILL_PROCESS);
        }
    }
}
