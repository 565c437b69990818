//! CEL: parsing, type checking and evaluation.

#![cfg_attr(fuzzing, no_main)]

use cel::{Env, Program, Scope, Type, Value};
use serde_json::json;

fuzz::target!();

fn check(input: &[u8]) -> Option<()> {
    let program = Program::compile(str::from_utf8(input).ok()?, &Env::new([("self", Type::Dyn)])).ok()?;
    let object = json!({"i": i64::MIN, "d": 1e300, "s": "aé,b", "l": [3, 1, 2], "m": {"k": null}});
    let mut scope = Scope::new([("self", Value::from_json(&object, &Type::Dyn))]);
    program.evaluate(&mut scope, &mut 20_000).ok().map(drop)
}

fn seeds() -> Vec<impl AsRef<[u8]>> {
    vec![
        "has(self.m.k) && !(1u in [2u]) ? self.i / 2 % 3 : -int(1.5e3) * 0x10",
        "self.l.filter(x, x > 1).map(x, {x: [x]}).all(m, m.exists(k, v, k == v[0]))",
        "self.s.substring(1, 3).replace('é', r'\\n', 1).split(',').join('-').indexOf('-', 1)",
        "'%s %.2f %x'.format([b'\\x41', 1.0, 255]).matches('^[A-Z]+.*$')",
        "(timestamp('2026-01-02T03:04:05+01:00') - duration('1h2.5s')).getHours('-02:30')",
        "quantity('1.5Gi').add(quantity('1e3')).asInteger()",
        "cidr('10.0.0.0/8').containsIP(ip('::1')) || url('https://a:1/b%20?c=d').getQuery().size() == 1",
        "semver('1.2.3-a.1+b').compareTo(semver('1.2.3'))",
        "self.?m.?x.orValue([3, 1].sort().slice(0, 1).sum())",
    ]
}
