//! YAML: a document that was parsed can be written and parsed again.

#![cfg_attr(fuzzing, no_main)]

use apimachinery::yaml;

fuzz::target!();

fn check(input: &[u8]) -> Option<()> {
    for document in yaml::parse_leniently(str::from_utf8(input).ok()?).ok()?.documents {
        let written = yaml::to_string(&document);
        assert_eq!(yaml::parse(&written), Ok(vec![document]), "{written}");
    }
    Some(())
}

fn seeds() -> Vec<impl AsRef<[u8]>> {
    vec![
        "a: &a {b: [1, 0x1f, -2.5e3, yes, ~]}\nc:\n  <<: *a\n  ? d\n  : - e # f\n",
        "%YAML 1.1\n---\na: |+\n  b\n\nc: >-\n  d\n  e\n...\n---\n- 'f''g'\n- \"\\u00e9\\n\"\n",
        "[!!binary YQ==, !!str 1, !!float 1, !!timestamp 2026-01-02, !x 1:30]",
    ]
}
