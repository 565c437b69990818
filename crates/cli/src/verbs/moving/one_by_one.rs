//! `--one-by-one`: replicas move one after the other, each with its data, while the others run on. Which are where is
//! in both sets' `replicas` (`mover::halves`), so that any command can go on.

use std::time::Instant;

use futures::future;
use mover::halves::{Halves, Way, obstacle};
use mover::peers::addresses;
use mover::set::{Where, copying_pod, new_set};
use mover::state::{Phase, State, note, replicas, start};
use serde_json::{Value, json};

use super::copying::Copier;
use super::peers::Peers;
use super::place::{Expected, Place};
use super::progress::span;
use super::steps::Steps;
use crate::error::Error;

impl Steps<'_> {
    /// Why the replicas have to move together, if they do.
    pub(super) fn check_one_by_one(&self) -> Result<(), Error> {
        let survey = self.survey;
        let is_shared = survey.claims.iter().any(|(claim, _)| claim.template.is_none());
        let objects: Vec<&Value> = survey.objects.iter().map(|(object, _)| object).collect();
        obstacle(survey.replicas, is_shared, &objects).map_or(Ok(()), |why| {
            Err(Error::plain(format!(
                "the replicas of statefulset/{} cannot move one after the other: {why}. Without --one-by-one all of \
                 them move together",
                self.old.set
            )))
        })
    }

    /// Whether some or all of its replicas went one after the other, so that they can come back with their data.
    pub(super) fn goes_back_one_by_one(&self) -> bool {
        State::of(&self.survey.set).is_some_and(|state| state.leaves_one_by_one())
            && self.survey.there.is_some()
    }

    /// Moves all replicas that are not there yet, or brings back all that have gone.
    pub(super) async fn one_by_one(&self, way: Way) -> Result<(), Error> {
        let Err(error) = self.in_turn(way).await else { return Ok(()) };
        let _ = future::join(self.old.remove_own_copiers(&self.run), self.new.remove_own_copiers(&self.run))
            .await;
        if let Ok(Some(set)) = self.old.find_set().await
            && let Some(state) = State::of(&set).filter(|state| state.run == self.run)
            && state.phase == Phase::Leaving
        {
            if replicas(&set) == state.replicas {
                // Nothing has moved yet: the set is as it was.
                let _ = self.old.patch_set(Expected::Run(&self.run), &start(&state, None)).await;
                return Err(error);
            }
            self.session.note(format!(
                "statefulset/{} is at two places: the same command goes on with its move, --undo brings all replicas back",
                self.old.set
            ))?;
        }
        Err(error)
    }

    async fn in_turn(&self, way: Way) -> Result<(), Error> {
        let mut halves = self.begin(way).await?;
        self.remove_copiers().await?;
        if way == Way::There {
            self.check_images().await?;
            self.check_ways(halves).await?;
        }
        let peers = Peers::new(self.old, self.new, self.survey);
        peers.introduce().await?;
        tokio::select! {
            done = self.hand_over_all(&mut halves, way) => done?,
            () = peers.keep() => {}
        }
        self.conclude(way, &peers).await
    }

    /// Writes down at both places that this command works on the move, and makes what is missing there.
    async fn begin(&self, way: Way) -> Result<Halves, Error> {
        let survey = self.survey;
        let back = State::of(&survey.set).is_some_and(|state| state.back);
        let mut halves = Halves::of(&survey.set, survey.there.as_ref(), survey.replicas);
        let state = self.leaving(halves, back, "the first one follows");
        self.old.patch_set(Expected::Seen(&survey.set), &halves.old_patch(&state)).await?;
        if let Some(there) = survey.there.as_ref().filter(|_| halves.new > 0 || way == Way::Back) {
            self.new.patch_set(Expected::Seen(there), &halves.new_patch(&self.joining())).await?;
            return Ok(halves);
        }
        halves.new = 0;
        self.make_belongings().await?;
        let mut set = new_set(&survey.set, &self.new.session.namespace, &survey.template_classes());
        set["spec"]["ordinals"] = json!({"start": halves.start + halves.all});
        self.make_set(set, &self.joining(), &halves.new_patch(&self.joining())).await?;
        Ok(halves)
    }

    async fn hand_over_all(&self, halves: &mut Halves, way: Way) -> Result<(), Error> {
        let back = State::of(&self.survey.set).is_some_and(|state| state.back);
        if let Some(ordinal) = halves.between() {
            let is_newest_behind = back == (way == Way::Back);
            self.hand_over(halves, way, ordinal, is_newest_behind).await?;
        }
        while let Some(ordinal) = halves.next(way) {
            if way == Way::There {
                // Whoever stops one more must know that the others can go on without it.
                future::try_join(self.old.until_ready(), self.new.until_ready()).await?;
            }
            self.hand_over(halves, way, ordinal, true).await?;
        }
        Ok(())
    }

    /// Brings one replica to where it goes. Its newest data may be there already, if the last command went the other
    /// way.
    async fn hand_over(
        &self,
        halves: &mut Halves,
        way: Way,
        ordinal: i64,
        is_newest_behind: bool,
    ) -> Result<(), Error> {
        let (from, to) = self.ends(way);
        let (pod, is_back) = (format!("{}-{ordinal}", self.old.set), way == Way::Back);
        let only = Steps { only: Some(ordinal), run: self.run.clone(), ..*self };
        let (mut since, runs) = (Instant::now(), halves.between().is_none());
        if is_newest_behind {
            self.tell(*halves, is_back, &format!("the data of {pod} is copied")).await?;
            let there = only.copiers(to).await?;
            let is_shared = !self.survey.claims.iter().any(|(claim, _)| claim.is_for_one_pod());
            let here = if runs && is_shared { Some(only.copiers(from).await?) } else { None };
            let mut indexes = Vec::new();
            if let Some(here) = &here {
                let volumes = only.volumes(here, &there);
                only.copy_while_it_runs(&volumes).await?;
                indexes = only.indexes(&volumes).await?;
            }
            since = Instant::now();
            if runs {
                self.stop_one(halves, way, &pod).await?;
            }
            from.until_gone(&pod).await?;
            let here = match here {
                Some(here) => here,
                None => only.copiers(from).await?,
            };
            only.copy_the_rest(&only.volumes(&here, &there), indexes).await?;
        }
        self.start_one(halves, way, &pod).await?;
        future::try_join(self.remove_copiers(), to.until_ready()).await?;
        let away = if runs { format!("; it was away for {}", span(since.elapsed())) } else { String::new() };
        self.session.say(format!("{pod} runs in {}{away}", to.words()))
    }

    /// Where replicas come from, and where they go.
    fn ends(&self, way: Way) -> (&Place, &Place) {
        if way == Way::There { (self.old, self.new) } else { (self.new, self.old) }
    }

    async fn stop_one(&self, halves: &mut Halves, way: Way, pod: &str) -> Result<(), Error> {
        let run = Expected::Run(&self.run);
        let doing = format!("{pod} is stopped until what changed last has been copied");
        if way == Way::There {
            halves.old -= 1;
            return self.old.patch_set(run, &halves.old_patch(&self.leaving(*halves, false, &doing))).await;
        }
        // Known before it is so: nobody else must take the data at the old place for the newest.
        self.tell(*halves, true, &doing).await?;
        halves.new -= 1;
        self.new.patch_set(run, &halves.new_patch(&self.joining())).await
    }

    async fn start_one(&self, halves: &mut Halves, way: Way, pod: &str) -> Result<(), Error> {
        let run = Expected::Run(&self.run);
        let doing = format!("{pod} starts in {}", self.ends(way).1.words());
        if way == Way::There {
            halves.new += 1;
            self.new.patch_set(run, &halves.new_patch(&self.joining())).await?;
            return self.tell(*halves, false, &doing).await;
        }
        halves.old += 1;
        self.old.patch_set(run, &halves.old_patch(&self.leaving(*halves, true, &doing))).await
    }

    /// Writes down what is being done.
    async fn tell(&self, halves: Halves, back: bool, doing: &str) -> Result<(), Error> {
        self.old.patch_set(Expected::Run(&self.run), &note(Some(&self.leaving(halves, back, doing)))).await
    }

    fn leaving(&self, halves: Halves, back: bool, doing: &str) -> State {
        let doing = format!("{} of {} replicas run here; {doing}", halves.old, halves.all);
        State { one_by_one: true, back, doing, ..self.state(Phase::Leaving) }
    }

    fn joining(&self) -> State {
        State { one_by_one: true, ..self.state_there(Phase::Joining) }
    }

    /// The end: one place has all of the set.
    async fn conclude(&self, way: Way, peers: &Peers<'_>) -> Result<(), Error> {
        let run = Expected::Run(&self.run);
        let set = &self.old.set;
        if way == Way::Back {
            let there = self.state_there(Phase::Receiving);
            self.old.patch_set(run, &start(&self.state(Phase::Leaving), None)).await?;
            self.new.patch_set(run, &note(Some(&there))).await?;
            for place in [self.old, self.new] {
                place.remove_all("endpointslices").await?;
            }
            return self
                .session
                .say(format!("all replicas of statefulset/{set} run in {}", self.old.words()));
        }
        let state = State { one_by_one: true, ..self.state_there(Phase::Arrived) };
        self.new.patch_set(run, &start(&state, Some(&state))).await?;
        let moved = State { one_by_one: true, ..self.state(Phase::Moved) };
        self.old.patch_set(run, &note(Some(&moved))).await?;
        peers.introduce().await?;
        self.session.say(format!(
            "all replicas of statefulset/{set} run in {}; the Services in {} lead there",
            self.new.words(),
            self.old.words()
        ))
    }

    /// Whether pods of both places reach each other, and those that move the ones that are still here.
    async fn check_ways(&self, halves: Halves) -> Result<(), Error> {
        let pod_at = |place: &Place, at: Where<'_>| {
            let namespace = &place.session.namespace;
            let mut pod = copying_pod(&self.survey.set, namespace, 0, &[], self.image, at, &self.run);
            pod["metadata"]["name"] = format!("move-{}-reach-{}", place.set, self.run).into();
            pod
        };
        let (here, there) = (pod_at(self.old, Where::Anywhere), pod_at(self.new, Where::AsTheSet));
        let (here, there) =
            future::try_join(Copier::start(self.old, &here), Copier::start(self.new, &there)).await?;
        let refuse = |from: &Place, to: &Place, why: String| {
            Error::plain(format!(
                "pods in {} do not reach those in {} ({why}), and nothing was stopped. --one-by-one needs a route between \
                 the pods of both places, and NetworkPolicies that let them pass; without it all replicas move together",
                from.words(),
                to.words()
            ))
        };
        there.meet(&here).await?.map_err(|why| refuse(self.old, self.new, why))?;
        here.meet(&there).await?.map_err(|why| refuse(self.new, self.old, why))?;
        let slices = self.old.list("endpointslices").await?;
        for address in addresses(&slices, &self.old.set, &(halves.start..halves.start + halves.old)) {
            let met = there.reach(&address).await?;
            met.map_err(|why| refuse(self.new, self.old, format!("{address}: {why}")))?;
        }
        self.remove_copiers().await
    }
}
