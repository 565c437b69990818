//! The world that the planner sees, changed from one state to the next by what differs: making it anew for each state
//! took a third of the search.

use std::collections::HashMap;

use planner::{Key, Object, World};

use super::state::{Claim, ORDINALS, Phase, Pod, Rev, State, TEMPLATES};

/// What stands for one object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ModelObject {
    /// The set, as it is in this state; nothing else of the state differs between two that are equal.
    Set(State),
    /// A revision, and its number.
    Revision(Rev, i64),
    /// Somebody else's pod of this ordinal.
    Foreign(usize),
    /// The set's pod of this ordinal.
    Pod(usize, Rev, Phase),
    /// The claim of this ordinal.
    Claim(usize, Claim),
}

/// How many objects there can be.
const MAX_OBJECTS: usize = 1 + TEMPLATES + 2 * ORDINALS;

/// A world, and what it is made of.
#[derive(Default)]
pub(crate) struct WorldCache {
    world: World,
    current: [Option<ModelObject>; MAX_OBJECTS],
    /// Each object is made once.
    objects: HashMap<ModelObject, Object>,
}

impl WorldCache {
    /// The world in this state, whose objects are as `build` makes them.
    pub(crate) fn world_for(&mut self, state: &State, build: impl Fn(ModelObject) -> Object) -> &World {
        let parts = parts(state);
        let differ = |(current, part): &(Option<ModelObject>, Option<ModelObject>)| current != part;
        let changes = || self.current.into_iter().zip(parts).filter(differ);
        // All of the old first: a revision may have gone to another place.
        for object in changes().filter_map(|(current, _)| self.objects.get(&current?)) {
            self.world.remove(object.kind(), &Key::from_meta(object.metadata()), 0);
        }
        for part in changes().filter_map(|(_, part)| part) {
            let object = self.objects.entry(part).or_insert_with(|| build(part));
            let change = self.world.apply_object(object.clone());
            assert!(change.is_some(), "{part:?} is there already");
        }
        self.current = parts;
        &self.world
    }
}

fn parts(state: &State) -> [Option<ModelObject>; MAX_OBJECTS] {
    let mut parts = [None; MAX_OBJECTS];
    parts[0] = Some(ModelObject::Set(state.set_fields_only()));
    for (index, rev) in state.history.iter().enumerate() {
        parts[1 + index] = rev.map(|rev| ModelObject::Revision(rev, 1 + index as i64));
    }
    for ordinal in 0..ORDINALS {
        let slot = 1 + TEMPLATES + 2 * ordinal;
        parts[slot] = match state.pods[ordinal] {
            Pod::Absent => None,
            Pod::Foreign => Some(ModelObject::Foreign(ordinal)),
            Pod::Owned(rev, phase) => Some(ModelObject::Pod(ordinal, rev, phase)),
        };
        let claim = state.claims[ordinal];
        parts[slot + 1] = (claim != Claim::Absent).then_some(ModelObject::Claim(ordinal, claim));
    }
    parts
}
