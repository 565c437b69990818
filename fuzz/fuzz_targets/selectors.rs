//! Label and field selectors: a parsed selector can be printed and parsed again.

#![cfg_attr(fuzzing, no_main)]

use std::collections::BTreeMap;

use apimachinery::{fields, labels};

fuzz::target!();

fn check(input: &[u8]) -> Option<()> {
    let text = str::from_utf8(input).ok()?;
    let by_label = labels::Selector::parse(text).ok().map(|selector| {
        let labels = BTreeMap::from([("a".to_owned(), "1".to_owned())]);
        let reparsed =
            labels::Selector::parse(&selector.to_string()).expect("a printed label selector is valid");
        assert_eq!(reparsed.matches(&labels), selector.matches(&labels));
    });
    let by_field = fields::Selector::parse(text).ok().map(|selector| {
        selector.matches(|_| "1");
        fields::Selector::parse(&selector.to_string()).expect("a printed field selector is valid");
    });
    by_label.or(by_field)
}

fn seeds() -> Vec<impl AsRef<[u8]>> {
    vec!["a in (1,b),c.d/e notin (),!f,g", "a>0,a<2,b!=,c==d", r"metadata.name=a\,b\=\\,spec.x!=y"]
}
