//! Three machines and the three replicas of a set.

use std::fmt;

/// How a machine is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum NodeState {
    Running,
    /// Nobody hears it; its pods may run.
    Unreachable,
    /// Its pods have ended.
    Fenced,
}

/// A replica: its claim has a volume on a machine, or is to be made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Member {
    pub(super) volume_node: Option<usize>,
    /// Whether the data is in that volume.
    pub(super) has_data: bool,
    /// Whether that volume stays when its claim goes.
    pub(super) is_retained: bool,
    /// Whether its pod is on that machine, as the API has it.
    pub(super) is_scheduled: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct State {
    pub(super) nodes: [NodeState; 3],
    pub(super) members: [Member; 3],
    /// Whether data went with its claim.
    pub(super) has_lost_data: bool,
}

impl State {
    /// A member on each machine.
    pub(super) fn new() -> Self {
        let member_on = |volume_node| Member {
            volume_node: Some(volume_node),
            has_data: true,
            is_retained: false,
            is_scheduled: true,
        };
        Self { nodes: [NodeState::Running; 3], members: [0, 1, 2].map(member_on), has_lost_data: false }
    }

    pub(super) fn node_state_of(&self, member: usize) -> Option<NodeState> {
        self.members[member].volume_node.map(|volume_node| self.nodes[volume_node])
    }

    /// Whether the member serves.
    pub(super) fn is_ready(&self, member: usize) -> bool {
        let Member { has_data, is_scheduled, .. } = self.members[member];
        has_data && is_scheduled && self.node_state_of(member) == Some(NodeState::Running)
    }

    pub(super) fn ready_count(&self) -> usize {
        (0..3).filter(|member| self.is_ready(*member)).count()
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.nodes)?;
        for (index, member) in self.members.iter().enumerate() {
            let Member { volume_node, has_data, is_retained, is_scheduled } = member;
            let label = |is_set: bool, label: &'static str| if is_set { label } else { "" };
            let location = volume_node
                .map_or_else(|| "no claim".to_owned(), |volume_node| format!("volume on {volume_node}"));
            let data = label(*has_data, " with data");
            write!(
                f,
                "; {index}: {location}{data}{}{}",
                label(*is_retained, " kept"),
                label(*is_scheduled, " placed")
            )?;
        }
        Ok(())
    }
}
