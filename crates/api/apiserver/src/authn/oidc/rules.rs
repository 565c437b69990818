//! The fields `claimValidationRules` and `userValidationRules`.

use serde::Deserialize;
use serde_json::{Value, json};

use super::expression::{Expression, Variable};
use super::{require, require_unique};
use crate::user::UserInfo;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase", expecting = "a map")]
pub(super) struct ClaimRuleSpec {
    claim: String,
    required_value: String,
    expression: String,
    message: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a map")]
pub(super) struct UserRuleSpec {
    expression: String,
    message: String,
}

/// The conditions that a token and its user must meet.
#[derive(Default)]
pub(super) struct Rules {
    required_claims: Vec<(String, String)>,
    claims: Vec<Condition>,
    user: Vec<Condition>,
}

impl Rules {
    pub(super) fn new(claims: Vec<ClaimRuleSpec>, user: Vec<UserRuleSpec>) -> Result<Self, String> {
        require_unique("claimValidationRules", claims.iter().map(|rule| &rule.claim))?;
        let mut rules = Self::default();
        for (index, rule) in claims.into_iter().enumerate() {
            let field = format!("claimValidationRules[{index}]");
            let usage = "set either claim and requiredValue, or expression and message";
            if rule.claim.is_empty() {
                require(rule.required_value.is_empty(), &field, usage)?;
                rules.claims.push(Condition::new(&field, rule.expression, rule.message, Variable::Claims)?);
            } else {
                require(rule.expression.is_empty() && rule.message.is_empty(), &field, usage)?;
                rules.required_claims.push((rule.claim, rule.required_value));
            }
        }
        for (index, rule) in user.into_iter().enumerate() {
            let field = format!("userValidationRules[{index}]");
            rules.user.push(Condition::new(&field, rule.expression, rule.message, Variable::User)?);
        }
        Ok(rules)
    }

    pub(super) fn claim_expressions(&self) -> impl Iterator<Item = &Expression> {
        self.claims.iter().map(|condition| &condition.expression)
    }

    pub(super) fn check_claims(&self, claims: &Value) -> Result<(), String> {
        if let Some((claim, value)) =
            self.required_claims.iter().find(|(claim, value)| claims[claim] != *value)
        {
            return Err(format!("the claim {claim} must be {value:?}, but is {}", claims[claim]));
        }
        self.claims.iter().try_for_each(|condition| condition.check(claims))
    }

    pub(super) fn check_user(&self, user: &UserInfo) -> Result<(), String> {
        let user =
            json!({"username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra});
        self.user.iter().try_for_each(|condition| condition.check(&user))
    }
}

struct Condition {
    expression: Expression,
    message: String,
}

impl Condition {
    fn new(rule: &str, text: String, message: String, variable: Variable) -> Result<Self, String> {
        let field = format!("{rule}.expression");
        let expression = Expression::compile(&field, text, variable)?;
        require(expression.can_be_bool(), &field, &format!("{:?} must evaluate to a bool", expression.text))?;
        Ok(Self { expression, message })
    }

    fn check(&self, input: &Value) -> Result<(), String> {
        if self.expression.evaluate(input)? == true {
            return Ok(());
        }
        let separator = if self.message.is_empty() { "" } else { ": " };
        Err(format!("the rule {:?} failed{separator}{}", self.expression.text, self.message))
    }
}
