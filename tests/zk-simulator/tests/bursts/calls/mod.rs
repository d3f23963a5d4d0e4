//! Builds the burst table: every recipe call, with how its cost is expected to grow when many such
//! calls start at once. The submodules list the calls. They import everything from here, including
//! names that this file does not use itself.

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

use self::Expected::{InTurn, Separate, Shared};
use crate::{
    burst::{Call, Fallible, Paths, Setup, Target},
    row::{
        Growth::{self, Linear, NodePerCall, Superlinear},
        Row,
    },
};

/// The paths of a burst, and how its cost must grow.
#[derive(Clone, Copy)]
enum Expected {
    /// All calls use one path. The cost is superlinear if they conflict and retry, or if each lists
    /// the nodes of the others.
    Shared(Growth),
    /// As `Shared(Linear)`, for calls that run one after the other, and each take several round trips.
    InTurn,
    /// Each call has a path of its own.
    Separate(Growth),
}

/// A time limit that no call reaches.
const HOUR: Duration = Duration::from_hours(1);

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
    /// Begins the rows of a recipe. `open` creates the recipe from a `Target`, which has the client
    /// and the path. It runs before the burst, and its cost is not counted.
    fn recipe<R, O: AsyncFn(Target) -> Fallible<R>>(&mut self, name: &'static str, open: O) -> RecipeRows<'_, O> {
        RecipeRows { table: self, name, open }
    }
}

/// Adds the rows of one recipe to the table.
struct RecipeRows<'a, O> {
    table: &'a mut Table,
    name: &'static str,
    open: O,
}

impl<O: Copy + Send + Sync + 'static> RecipeRows<'_, O> {
    /// Adds one row for each item in `expected`. `make_call` makes one call of the burst: it gets
    /// the recipe that `open` has returned, and a string that is unique to this call. Its result is
    /// dropped at once. A row is named `<recipe label>::<burst label>`, such as
    /// `AtomicNumber::add`.
    fn burst<R: 'static, T, E: Into<Box<dyn Error>>>(
        self,
        name: &str,
        expected: &[Expected],
        make_call: impl AsyncFn(&R, String) -> Result<T, E> + Copy + Send + Sync + 'static,
    ) -> Self
    where
        O: AsyncFn(Target) -> Fallible<R>,
    {
        let open = self.open;
        // All rows must fit in one table, whatever the types of their recipes and results.
        let erase_types = move |recipe: Rc<R>| -> Call {
            Box::new(move |unique| {
                let recipe = recipe.clone();
                Box::pin(async move { make_call(&recipe, unique).await.map(drop).map_err(Into::into) })
            })
        };
        // A row runs `setup` once for each path, and the returned `Call` once for each call.
        let setup: Setup = Arc::new(move |target| {
            Box::pin(async move {
                let recipe = Rc::new(open(target).await?);
                Ok(erase_types(recipe))
            })
        });
        for &expectation in expected {
            let (paths, growth) = match expectation {
                Shared(growth) => (Paths::Shared, growth),
                InTurn => (Paths::Shared, Linear),
                Separate(growth) => (Paths::Separate, growth),
            };
            let is_in_turn = matches!(expectation, InTurn);
            self.table.0.push(Row {
                name: format!("{}::{name}", self.name),
                paths,
                growth,
                is_in_turn,
                setup: setup.clone(),
            });
        }
        self
    }
}

/// A clock for the recipes that need one. It stands still at an arbitrary time.
fn wall_clock() -> SystemTime {
    SystemTime::UNIX_EPOCH + HOUR
}

async fn create_node_with_child(target: Target) -> Fallible<Target> {
    target.unmetered_client.multi().create(&target.path, b"").create(&format!("{}/child", target.path), b"").await?;
    Ok(target)
}
