//! Builds the burst table: every recipe call, with how its cost is expected to grow when many such
//! calls start at once. The submodules list the calls.

mod data;
mod locks;
mod membership;
mod queues;

use std::{
    error::Error,
    rc::Rc,
    sync::Arc,
    time::{Duration, SystemTime},
};

use crate::{
    burst::{
        Call, Fallible,
        Paths::{self, Separate, Shared},
        Setup, Target,
    },
    row::{
        Growth::{self, Linear, NodePerCall, Superlinear},
        Row,
    },
};

/// The expected growth of a call, on one shared path or on separate paths. Each pair becomes a row.
type Expected = &'static [(Paths, Growth)];

/// Linear on a shared path. Separate paths are not measured.
const LINEAR: Expected = &[(Shared, Linear)];
const ALWAYS_LINEAR: Expected = &[(Shared, Linear), (Separate, Linear)];
const SUPERLINEAR: Expected = &[(Shared, Superlinear)];
/// Calls on one path conflict, and are retried.
const CONFLICTS: Expected = &[(Shared, Superlinear), (Separate, Linear)];
/// Each call creates a node, and lists those of the others on its path.
const CONTENDS: Expected = &[(Shared, Superlinear), (Separate, NodePerCall)];
/// Only a call that can succeed creates a node: few on a shared path, all on separate paths.
const TRIES: Expected = &[(Shared, Linear), (Separate, NodePerCall)];
/// Each call holds an ephemeral node, but does not read those of other calls.
const HOLDS_NODE: Expected = &[(Shared, NodePerCall)];

/// A time limit that no call reaches.
const HOUR: Duration = Duration::from_secs(3_600);

pub(crate) fn rows() -> Vec<Row> {
    let mut table = Table(Vec::new());
    locks::add(&mut table);
    queues::add(&mut table);
    data::add(&mut table);
    membership::add(&mut table);
    table.0
}

struct Table(Vec<Row>);

impl Table {
    /// Begins the rows of a recipe. `open` runs before the burst, and its cost is not counted.
    fn recipe<R, O: AsyncFn(Target) -> Fallible<R>>(&mut self, name: &'static str, open: O) -> Recipe<'_, O> {
        Recipe { table: self, name, open }
    }
}

struct Recipe<'a, O> {
    table: &'a mut Table,
    name: &'static str,
    open: O,
}

impl<O: Copy + Send + Sync + 'static> Recipe<'_, O> {
    /// Adds one row for each pair in `expected`. The closure `call` makes one call of the burst: it
    /// gets the recipe that `open` has returned, and a string that is unique to this call. Its
    /// result is dropped at once.
    fn call<R: 'static, T, E: Into<Box<dyn Error>>>(
        self,
        name: &str,
        expected: Expected,
        call: impl AsyncFn(&R, String) -> Result<T, E> + Copy + Send + Sync + 'static,
    ) -> Self
    where
        O: AsyncFn(Target) -> Fallible<R>,
    {
        let open = self.open;
        // Erase the types of the recipe and its result, so that all rows fit in one table.
        let bind = move |recipe: Rc<R>| -> Call {
            Box::new(move |unique| {
                let recipe = recipe.clone();
                Box::pin(async move { call(&recipe, unique).await.map(drop).map_err(Into::into) })
            })
        };
        let setup: Setup = Arc::new(move |target| Box::pin(async move { Ok(bind(Rc::new(open(target).await?))) }));
        for &(paths, growth) in expected {
            self.table.0.push(Row { name: format!("{}::{name}", self.name), paths, growth, setup: setup.clone() });
        }
        self
    }
}

fn wall_clock() -> SystemTime {
    SystemTime::UNIX_EPOCH + HOUR
}

/// Creates the target's node with one child.
async fn with_tree(target: Target) -> Fallible<Target> {
    target.operator.multi().create(&target.path, b"").create(&format!("{}/child", target.path), b"").await?;
    Ok(target)
}
