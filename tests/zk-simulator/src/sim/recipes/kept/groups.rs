//! The [`Group`] workload: processes join and leave groups of every layout, and watch their member
//! lists. Most member ids are unique, but several processes compete for `COMMON_ID`.
//!
//! Events and views are checked against the committed history.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use zk_proto::{
    client::ErrorKind,
    code::ErrorCode,
    path,
    recipes::{Group, GroupEvent, GroupLayout, KeptState, Member, Members, Membership},
};

use super::{DeletionLedger, NodeKey, path_if_present};
use crate::sim::futures::unless_stopped;
use crate::sim::recipes::registry::{Entry, Registry};
use crate::sim::recipes::script::{Script, Worker};
use crate::sim::recipes::task::{ClientEnded, RELEASE_MODES, ReleaseSpec};
use crate::sim::{Change, NodeState, Oracle, Phase, Violation, report::ensure};

const GROUPS: [(&str, GroupLayout); 3] = [
    ("/groups/curator", GroupLayout::Curator),
    ("/groups/party", GroupLayout::KazooParty),
    ("/groups/shallow", GroupLayout::KazooShallowParty),
];

const COMMON_ID: &str = "common";

const LEAVE: ReleaseSpec = ReleaseSpec { max_polls_before_cancel: 6, drop_counter: "dropped", success_counter: "left" };

workload! {
    /// Group membership.
    pub struct Groups;
    name: "groups",
    script: GroupScript::default(),
    must_cover: [
        // A member found its path taken by another session's node.
        "conflict",
        // An operator deleted a member's node.
        "disturbed",
        // A member was dropped without a call of `leave`.
        "dropped",
        "event: Joined",
        "event: Left",
        "event: Rejoined",
        "event: Stale",
        "event: Synced",
        "event: Updated",
        "joined",
        "left",
        // A member stayed in its group after the faults had ended.
        "member at rest",
        "payload set",
        "refused to join twice",
        // A process's own view showed its new member before any reply from the server.
        "shown at once",
    ],
}

struct ActiveMember {
    /// Makes this member's payloads differ from all others.
    unique_number: u64,
    group_index: usize,
    membership: Membership,
    payload: RefCell<String>,
}

/// A client that follows the members of a group.
struct Observer {
    /// Identifies the observer in violation reports.
    unique_number: u64,
    group_index: usize,
    members: Members,
    /// The members according to the events.
    reported: RefCell<BTreeMap<String, Member>>,
    /// Whether a `Synced` event has come, and no `Stale` event since.
    is_synced: Cell<bool>,
}

impl Observer {
    /// Applies an event, and returns whether it is possible after the earlier events.
    fn apply(&self, event: &GroupEvent) -> bool {
        let mut reported = self.reported.borrow_mut();
        let was_synced = self.is_synced.get();
        match event {
            GroupEvent::Joined(member) => {
                let previous = reported.insert(member.name.to_string(), member.clone());
                previous.is_none()
            }
            GroupEvent::Updated(member) | GroupEvent::Rejoined(member) => {
                let previous = reported.insert(member.name.to_string(), member.clone());
                previous.is_some()
            }
            GroupEvent::Left(member) => reported.remove(&*member.name).is_some(),
            GroupEvent::Synced => {
                self.is_synced.set(true);
                !was_synced
            }
            GroupEvent::Stale => {
                self.is_synced.set(false);
                was_synced
            }
            _ => false,
        }
    }
}

fn event_counter(event: &GroupEvent) -> &'static str {
    match event {
        GroupEvent::Updated(_) => "event: Updated",
        GroupEvent::Rejoined(_) => "event: Rejoined",
        GroupEvent::Left(_) => "event: Left",
        GroupEvent::Synced => "event: Synced",
        GroupEvent::Stale => "event: Stale",
        // `Joined`, or an unknown event, which fails the run anyway.
        _ => "event: Joined",
    }
}

#[derive(Default)]
struct GroupScript {
    ledger: RefCell<DeletionLedger>,
    active_members: Registry<ActiveMember>,
    observers: Registry<Observer>,
}

impl Script for GroupScript {
    const CHECK: &'static str = "group";

    fn start(worker: Worker<Self>) {
        let group_index = worker.random_below(GROUPS.len());
        let (path, layout) = GROUPS[group_index];
        let group = Group::new(&worker.client, path).expect("the path is valid").layout(layout);
        worker.spawn(worker.clone().observe(group.clone(), group_index));
        for _ in 0..worker.random_between(1, 3) {
            worker.spawn(worker.clone().join_and_leave(group.clone(), group_index));
        }
    }

    fn check_change(&self, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        let is_member = GROUPS.iter().any(|(group, _)| path::parent(&change.path) == Some(*group));
        if is_member { self.ledger.borrow_mut().check(change, oracle) } else { Ok(()) }
    }

    /// Checks that each group has as many nodes as members that own one, and that each observer
    /// shows those nodes. This catches a node that a former member has leaked.
    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        // The number of member nodes in each group.
        let mut expected = [0; GROUPS.len()];
        for member in self.active_members.of_live_clients() {
            match check_member(&member, oracle)? {
                MemberAtRest::OwnsNode => expected[member.group_index] += 1,
                MemberAtRest::WaitsForCommonId => {}
            }
        }
        for ((path, _), expected) in GROUPS.into_iter().zip(expected) {
            let nodes = oracle.children(path).count();
            ensure(expected == nodes, Self::CHECK, || {
                format!("expected {expected} member nodes in {path}, found {nodes}")
            })?;
        }
        self.observers.of_live_clients().iter().try_for_each(|observer| check_observer(observer, oracle))
    }
}

/// The valid states of a member at rest.
enum MemberAtRest {
    OwnsNode,
    WaitsForCommonId,
}

fn check_member(member: &Entry<ActiveMember>, oracle: &Oracle) -> Result<MemberAtRest, Violation> {
    let id = member.membership.id();
    let state = member.membership.state();
    let payload = member.payload.borrow();
    let session = member.task.client.session().unwrap_or_default();
    let (_, layout) = GROUPS[member.group_index];
    // Kazoo's `Party` stores the id in the node's data, and has no payload.
    let data = if layout == GroupLayout::KazooParty { id } else { payload.as_str() };
    let is_own = |node: &NodeState| node.owner == session && node.data.as_deref() == Some(data.as_bytes());
    match &state {
        // `is_current` is the membership's claim that its latest data is written.
        KeptState::Present(presence) if presence.is_current && oracle.node(&presence.path).is_some_and(is_own) => {
            Ok(MemberAtRest::OwnsNode)
        }
        // The session `owner` has a node at the member's path. Only `COMMON_ID` is contested, so
        // being blocked is valid only with that id, and only by another session.
        KeptState::Blocked { owner } if *owner != session && id == COMMON_ID => Ok(MemberAtRest::WaitsForCommonId),
        _ => Err(member.violation(
            GroupScript::CHECK,
            format!("(session {session}) should own a node for {id} with data {data:?}, but is {state:?}"),
        )),
    }
}

/// Checks the view and the events of a group at rest.
fn check_observer(observer: &Entry<Observer>, oracle: &Oracle) -> Result<(), Violation> {
    let (path, layout) = GROUPS[observer.group_index];
    let is_valid = |(name, member): (&String, &Member)| {
        oracle.node(&format!("{path}/{name}")).is_some_and(|node| matches_node(member, name, node, layout))
    };
    let violation = |what: &str| {
        Err(observer.violation(GroupScript::CHECK, format!("(observer {} of {path}): {what}", observer.unique_number)))
    };
    let Ok(view) = observer.members.snapshot() else { return violation("the member list has not loaded at rest") };
    if view.is_stale() || !observer.is_synced.get() {
        return violation("the member list is still stale at rest");
    }
    let seen: BTreeMap<_, _> = view.iter().map(|member| (member.name.to_string(), member.clone())).collect();
    let nodes: Vec<&str> = oracle.children(path).collect();
    for (source, members) in [("the view", &seen), ("the list built from events", &*observer.reported.borrow())] {
        if members.len() != nodes.len() || !members.iter().all(is_valid) {
            return violation(&format!("{source} is {members:?}, but the committed nodes are {nodes:?}"));
        }
    }
    Ok(())
}

/// Returns whether a reported member agrees with the committed state of its node.
fn matches_node(member: &Member, name: &str, node: &NodeState, layout: GroupLayout) -> bool {
    let data = node.data.clone().unwrap_or_default();
    let (id, payload) = match layout {
        GroupLayout::Curator => (name.to_owned(), data),
        GroupLayout::KazooParty => (String::from_utf8_lossy(&data).into_owned(), Bytes::new()),
        // In kazoo's `ShallowParty`, the id follows the first hyphen of the name.
        _ => (name.split_once('-').map(|(_, id)| id.to_string()).unwrap_or_default(), data),
    };
    member.id == id
        && member.payload() == Ok(&payload)
        && member.joined == Some(node.czxid)
        && member.updated == Some(node.mzxid)
}

impl Worker<GroupScript> {
    /// Follows all events, and checks that they come in a possible order.
    async fn observe(self, group: Group, group_index: usize) {
        let Ok(members) = group.members() else { return };
        let mut events = members.events();
        let unique_number = self.shared.ledger.borrow_mut().next_number();
        let observer =
            Observer { unique_number, group_index, members, reported: RefCell::default(), is_synced: false.into() };
        let observer = self.shared.observers.add(&self, observer);
        let listening = async {
            while let Some(event) = events.next().await {
                let is_in_order = observer.apply(&event);
                self.count(event_counter(&event));
                self.require(is_in_order, || format!("{event:?} contradicts the earlier events"));
            }
        };
        unless_stopped(self.reached(Phase::Leaving), listening).await;
        self.wait_for_shutdown().await;
    }

    async fn join_and_leave(self, group: Group, group_index: usize) {
        while self.may_start_work() {
            if let Some(member) = self.join(&group, group_index) {
                self.act_as_member(&member).await;
                if self.have_faults_ended() {
                    // Stay in the group, so that `check_at_rest` has members to check.
                    self.count("member at rest");
                    self.wait_for_shutdown().await;
                    drop(self.prepare_to_leave(&group, member));
                    return;
                }
                let membership = self.prepare_to_leave(&group, member);
                let mode = self.choose(&RELEASE_MODES);
                self.release(&[group.path()], membership, mode, LEAVE, Membership::leave).await;
            }
            if let Err(ClientEnded) = self.sleep_up_to_ms(700).await {
                return;
            }
        }
        self.wait_for_shutdown().await;
    }

    /// Unregisters a member, and tells the ledger to expect the deletion of its node.
    fn prepare_to_leave(&self, group: &Group, member: Rc<Entry<ActiveMember>>) -> Membership {
        let membership = member.into_value().membership;
        let node = format!("{}/{}", group.path(), membership.name());
        self.shared.ledger.borrow_mut().allow_deletion_by_owner(self, NodeKey::Path(node));
        membership
    }

    /// Joins, and checks that the process's own view shows the new member at once. Returns `None`
    /// if `Group::join` fails.
    fn join(&self, group: &Group, group_index: usize) -> Option<Rc<Entry<ActiveMember>>> {
        let GroupScript { ledger, active_members, .. } = &*self.shared;
        let unique_number = ledger.borrow_mut().next_number();
        let id = if self.once_in(3) { COMMON_ID.to_string() } else { format!("member-{unique_number}") };
        // A `Group` can refuse a duplicate id only if the first member joined through it too. Each
        // process has its own `Group`, so look for the id among this process's members only.
        let has_joined_with_id = active_members
            .all()
            .iter()
            .any(|own| own.task.process_number() == self.process_number() && own.membership.id() == id);
        let (_, layout) = GROUPS[group_index];
        // Only Curator's layout uses the bare id as the node name, so only there do ids collide.
        let needs_unique_ids = layout == GroupLayout::Curator;
        let payload = format!("first of {unique_number}");
        let membership = match group.join(&id, &payload) {
            Ok(membership) => membership,
            // This error is valid even if `has_joined_with_id` is false: a member that is still
            // leaving keeps its id in the `Group`, but is no longer in `active_members`.
            Err(error) if *error.kind() == ErrorKind::Server(ErrorCode::NodeExists) && needs_unique_ids => {
                self.count("refused to join twice");
                return None;
            }
            Err(error) => {
                self.report_violation(format!("{id} cannot join: {error}"));
                return None;
            }
        };
        self.require(!(has_joined_with_id && needs_unique_ids), || format!("{id} has joined twice"));
        self.note(|| format!("joins {} as {id}", group.path()));
        self.count("joined");
        self.check_shown_in_own_view(&id, &membership);
        Some(active_members.add(self, ActiveMember { unique_number, group_index, membership, payload: payload.into() }))
    }

    /// Checks that this process's observer, if there is one, shows a member that has just joined.
    fn check_shown_in_own_view(&self, id: &str, membership: &Membership) {
        let observers = self.shared.observers.all();
        let own_observer = observers.iter().find(|observer| observer.task.process_number() == self.process_number());
        let Some(observer) = own_observer else { return };
        // A view that has not loaded shows nothing.
        let Ok(view) = observer.members.snapshot() else { return };
        let is_shown = view.by_id(id).next().is_some();
        self.count_if(is_shown, "shown at once");
        // A client that has ended knows of no members.
        self.require(is_shown || self.has_client_ended(), || {
            format!("{id} has joined, but is missing from its own process's view: {:?}", membership.state())
        });
    }

    /// Acts as an operator who deletes a member's node by hand.
    async fn delete_node_of_other_process(&self) {
        let deletable_path = |other: &ActiveMember| {
            let state = other.membership.state();
            // The ledger excuses an operator's deletions by path. In Curator's layout, all members
            // with `COMMON_ID` share one path, so the record could also excuse the wrongful
            // deletion of another member's node. Skip those members.
            if other.membership.id() == COMMON_ID { None } else { path_if_present(state) }
        };
        if let Some(path) = self.pick_node_of_other_process(&self.shared.active_members, deletable_path) {
            self.record_and_delete_as_operator(&self.shared.ledger, &path, "disturbed").await;
        }
    }

    /// For a few rounds, randomly sets the payload or deletes another process's member node.
    async fn act_as_member(&self, ActiveMember { unique_number, membership, payload, .. }: &ActiveMember) {
        for round in 0..self.random_between(0, 8) {
            if self.have_faults_ended() {
                return;
            }
            match self.random_below(6) {
                0 | 1 => {
                    payload.replace(format!("{round} of {unique_number}"));
                    membership.set_payload(&*payload.borrow());
                    self.count("payload set");
                }
                2 => self.delete_node_of_other_process().await,
                _ => {}
            }
            self.count_if(matches!(membership.state(), KeptState::Blocked { .. }), "conflict");
            if let Err(ClientEnded) = self.sleep_up_to_ms(4_000).await {
                return;
            }
        }
    }
}
