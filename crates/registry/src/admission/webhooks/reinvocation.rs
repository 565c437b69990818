//! Who among the mutating webhooks is asked a second time (upstream: `mutating/reinvocationcontext.go`).

use std::collections::BTreeSet;

/// What has become of a request so far. Webhooks go by their place in the order.
#[derive(Debug, Default)]
pub struct ReinvocationContext {
    /// Who wants to hear of later changes, and has been asked since the last one.
    invoked: BTreeSet<usize>,
    /// Who must be asked again.
    to_reinvoke: BTreeSet<usize>,
    is_reinvoking: bool,
}

impl ReinvocationContext {
    /// Whether the webhook is asked now. In the second round only who was asked in the first is.
    pub fn should_invoke(&self, webhook: usize) -> bool {
        !self.is_reinvoking || self.to_reinvoke.contains(&webhook)
    }

    /// Notes that a webhook was asked, and whether it has changed the request.
    pub fn record_invocation(&mut self, webhook: usize, is_reinvoked: bool, has_changed: bool) {
        if has_changed {
            self.record_mutation();
        }
        if is_reinvoked {
            self.invoked.insert(webhook);
        }
    }

    /// Notes that the request is not what those have seen who were asked.
    pub fn record_mutation(&mut self) {
        self.to_reinvoke.append(&mut self.invoked);
    }

    /// Begins the second and last round.
    pub fn begin_reinvocation(&mut self) {
        self.is_reinvoking = true;
    }
}
