//! One seed: its plan, and the store that follows it.

use std::collections::BTreeSet;

use pentad_any::Database;
use pentad_testkit::Random;
use tempfile::TempDir;

use super::data::{SHAPES, Shape};
use super::events::{EVENTS, Event};
use super::undo::Delete;
use crate::program::Program;
use crate::setup::Setup;
use crate::site::{Place, Site};

const EVENTS_PER_RUN: usize = 12;

/// A directory has the most options and events, so it comes most often.
const PLACES: [(&str, Place); 8] = [
    ("in a directory", Place::Directory),
    ("in a server", Place::ServedDirectory),
    ("in a directory", Place::Directory),
    ("in an embedded node", Place::Node),
    ("in a directory", Place::Directory),
    ("in three nodes", Place::ClientOfThree),
    ("in a directory", Place::Directory),
    #[cfg(feature = "object")]
    ("in a bucket", Place::Bucket),
    #[cfg(not(feature = "object"))]
    ("in a directory", Place::Directory),
];

/// Every other embedded node is a follower among three.
fn place_of(seed: u64) -> (&'static str, Place) {
    let seed = usize::try_from(seed).unwrap();
    let round = seed / PLACES.len();
    match PLACES[seed % PLACES.len()] {
        (_, Place::Node) if round % 2 == 1 => ("in an embedded follower", Place::NodeOfThree),
        place => place,
    }
}

/// The choices of a seed.
pub(super) struct Plan {
    pub(super) place: Place,
    pub(super) setup: Setup,
    pub(super) shape: Shape,
    events: Vec<&'static Event>,
    /// The names of all of these.
    features: BTreeSet<&'static str>,
}

impl Plan {
    pub(super) fn draw(seed: u64) -> Self {
        let (place_name, place) = place_of(seed);
        let mut random = Random::of(&[seed, 2]);
        let setup = Setup::draw(seed, place);
        let shape = random.pick(&SHAPES);
        let mut features = setup.names.clone();
        features.extend([place_name, shape.name]);
        let mut plan = Self { place, setup, shape, events: Vec::new(), features };
        let mut kinds = vec![&EVENTS[0]];
        kinds.extend(EVENTS.iter().filter(|event| (event.suits)(&plan) && random.percent(50)));
        plan.events = random.picks(EVENTS_PER_RUN, &kinds);
        plan.features.extend(plan.events.iter().map(|event| event.name));
        plan
    }

    /// Each pair of features, in both orders.
    pub(super) fn pairs(&self) -> Vec<(&'static str, &'static str)> {
        let all = self.features.iter().flat_map(|one| self.features.iter().map(|other| (*one, *other)));
        all.filter(|(one, other)| one != other).collect()
    }

    pub(super) fn needs_small_disk(&self) -> bool {
        self.features.contains("tight disk")
    }

    pub(super) fn is_directory(&self) -> bool {
        self.place == Place::Directory
    }

    /// Whether the store is one directory, with or without a server.
    pub(super) fn has_directory(&self) -> bool {
        matches!(self.place, Place::Directory | Place::ServedDirectory)
    }

    /// Such a store promises no undo. The short segments of a node come with a short history.
    pub(super) fn limits_history(&self) -> bool {
        self.setup.has("history_bytes") || (!self.has_directory() && self.setup.has("segment_bytes"))
    }

    pub(super) fn has_three_nodes(&self) -> bool {
        matches!(self.place, Place::NodeOfThree | Place::ClientOfThree)
    }

    pub(super) fn is_embedded_node(&self) -> bool {
        matches!(self.place, Place::Node | Place::NodeOfThree)
    }

    pub(super) fn has_engine(&self) -> bool {
        self.is_directory() || self.place.is_cluster()
    }
}

/// The store under test, beside its model.
pub(super) struct Run {
    pub(super) plan: Plan,
    pub(super) site: Site,
    pub(super) program: Program,
    pub(super) random: Random,
    /// The range deletes that wait for their undo.
    pub(super) deletes: Vec<Delete>,
    /// Holds certificates, backups and copies.
    pub(super) scratch: TempDir,
}

impl Run {
    pub(super) fn perform(mut plan: Plan) {
        let setup = &plan.setup;
        eprintln!("seed {}: {:?}, {}, {:?}", setup.seed, plan.place, plan.shape.name, setup.names);
        eprintln!("{:?}, {:?}", setup.retention(), setup.size_bound());
        let scratch = tempfile::tempdir().unwrap();
        if setup.has("security") {
            plan.setup.certs = Some(super::command::make_certs(scratch.path()));
        }
        let mut run = Self {
            site: Site::with_setup(plan.place, plan.setup.clone()),
            program: Program::new(plan.setup.seed, !plan.setup.has("retention")),
            random: Random::of(&[plan.setup.seed, 3]),
            deletes: Vec::new(),
            plan,
            scratch,
        };
        run.fill();
        for event in run.plan.events.clone() {
            eprint!("{}; ", event.name);
            (event.happen)(&mut run);
            run.check();
            run.check_own_writes();
            run.program.advance(&run.store(), run.random.pick(&[0, 0, 10, 30]));
        }
        eprint!("the end; ");
        run.undo_all();
        run.restart();
        run.check();
        run.administrator().verify().unwrap();
        run.site.stop();
    }

    pub(super) fn store(&self) -> Database {
        self.site.database()
    }

    /// An embedded node takes maintenance only through its address.
    pub(super) fn administrator(&self) -> Database {
        if !self.plan.is_embedded_node() {
            return self.store();
        }
        self.plan.setup.options(Place::Client).open(self.site.address()).unwrap()
    }

    pub(super) fn model(&self) -> Database {
        self.program.reference.clone()
    }

    /// A path that does not exist yet.
    pub(super) fn new_path(&mut self) -> String {
        format!("{}/{:x}", self.scratch.path().display(), self.random.bits())
    }
}
