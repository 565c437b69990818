//! The rules that the kernel lists, and their comments.

use super::{
    NF_DROP, NFTA_DATA_VALUE, NFTA_DATA_VERDICT, NFTA_RULE_CHAIN, NFTA_RULE_EXPRESSIONS, NFTA_RULE_HANDLE,
    NFTA_RULE_USERDATA, NFTA_VERDICT_CHAIN, NFTA_VERDICT_CODE, UDATA_RULE_COMMENT,
};
use crate::netlink::Attributes;
use crate::netlink::nft_expr::{NFTA_EXPR_DATA, NFTA_EXPR_NAME};

const NFT_RETURN: u32 = 0xffff_fffb;

/// The relevant fields of an existing rule.
#[derive(Clone, Debug)]
pub(crate) struct Rule {
    pub(crate) handle: u64,
    pub(crate) chain: String,
    pub(crate) comment: String,
    /// Whether the rule unconditionally drops or rejects.
    pub(crate) denies_all: bool,
    /// The chain to which the rule unconditionally jumps or goes.
    pub(super) next_chain: Option<String>,
    /// Whether the rule returns any packets from its chain.
    pub(super) may_return: bool,
    /// The expressions in the kernel's encoding.
    expressions: Vec<u8>,
}

impl Rule {
    pub(super) fn parse(rule: Attributes<'_>) -> Option<Rule> {
        let expressions = rule.nested(NFTA_RULE_EXPRESSIONS);
        let parts: Vec<ExpressionKind> =
            expressions.map(|(_, item)| ExpressionKind::classify(Attributes(item))).collect();
        let is_unconditional = !parts.contains(&ExpressionKind::Other);
        let mut comment = rule.find(NFTA_RULE_USERDATA).and_then(parse_comment);
        let mut next_chain = None;
        for part in &parts {
            match part {
                ExpressionKind::Comment(text) => comment = Some(text.clone()),
                ExpressionKind::Jump(chain) if is_unconditional => next_chain = Some(chain.clone()),
                _ => {}
            }
        }
        Some(Rule {
            handle: rule.be64(NFTA_RULE_HANDLE)?,
            chain: rule.string(NFTA_RULE_CHAIN)?,
            comment: comment.unwrap_or_default(),
            denies_all: is_unconditional && parts.contains(&ExpressionKind::Deny),
            next_chain,
            may_return: parts.contains(&ExpressionKind::Return),
            expressions: rule.find(NFTA_RULE_EXPRESSIONS)?.to_vec(),
        })
    }

    /// Returns whether the rule matches on this input or output interface.
    pub(crate) fn matches_interface(&self, interface: &str) -> bool {
        self.expressions
            .windows(interface.len() + 1)
            .any(|part| part.strip_suffix(&[0]).is_some_and(|name| name == interface.as_bytes()))
    }

    /// Returns whether the rule matches on this destination port.
    pub(crate) fn matches_port(&self, port: u16) -> bool {
        // An attribute with two bytes.
        let value = [6_u16.to_ne_bytes(), NFTA_DATA_VALUE.to_ne_bytes(), port.to_be_bytes()].concat();
        // Older versions of iptables-nft use the port range of `struct xt_tcp` or `struct xt_udp` instead.
        let range = [u16::MAX, port, port].map(u16::to_ne_bytes).concat();
        self.expressions.windows(value.len()).any(|part| part == value || part == range)
    }
}

/// An expression of a rule.
#[derive(PartialEq, Eq)]
enum ExpressionKind {
    /// Drops or rejects.
    Deny,
    /// Counts or logs.
    CounterOrLog,
    /// The comment of a rule that iptables has written or restored.
    Comment(String),
    Jump(String),
    Return,
    Other,
}

impl ExpressionKind {
    fn classify(expression: Attributes<'_>) -> ExpressionKind {
        let data = expression.nested(NFTA_EXPR_DATA);
        // The verdict is attribute 2 of `immediate`. The name of an iptables `target` is attribute 1.
        let verdict = || data.nested(2).nested(NFTA_DATA_VERDICT);
        match expression.string(NFTA_EXPR_NAME).as_deref() {
            Some("reject") => ExpressionKind::Deny,
            Some("immediate") => match verdict().be32(NFTA_VERDICT_CODE) {
                Some(NF_DROP) => ExpressionKind::Deny,
                Some(NFT_RETURN) => ExpressionKind::Return,
                _ => verdict().string(NFTA_VERDICT_CHAIN).map_or(ExpressionKind::Other, ExpressionKind::Jump),
            },
            // The options of a `match` are attribute 3.
            Some("match") if data.string(1).as_deref() == Some("comment") => {
                let text = data.find(3).and_then(|options| options.split(|byte| *byte == 0).next());
                ExpressionKind::Comment(String::from_utf8_lossy(text.unwrap_or_default()).into_owned())
            }
            Some("target") if data.string(1).as_deref() == Some("REJECT") => ExpressionKind::Deny,
            Some("counter" | "log") => ExpressionKind::CounterOrLog,
            _ => ExpressionKind::Other,
        }
    }
}

/// The longest comment that the `nft` tool takes (`NFTNL_UDATA_COMMENT_MAXLEN`).
const MAX_COMMENT_LEN: usize = 128;

/// Truncates `text` to the maximum comment length.
pub(crate) fn truncate_comment(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_COMMENT_LEN)]
}

/// Parses the comment in a rule's user data: type, length, text and a NUL.
fn parse_comment(data: &[u8]) -> Option<String> {
    let (&[UDATA_RULE_COMMENT, len], text) = data.split_first_chunk()? else { return None };
    let text = text.get(..usize::from(len).checked_sub(1)?)?;
    Some(String::from_utf8_lossy(text).into_owned())
}

pub(super) fn comment_data(comment: &str) -> Vec<u8> {
    let len = u8::try_from(comment.len() + 1).expect("comments are short");
    let mut data = vec![UDATA_RULE_COMMENT, len];
    data.extend_from_slice(comment.as_bytes());
    data.push(0);
    data
}
