//! Every node that a recipe creates has the documented ACL: also a short-lived node, and one that
//! the recipe creates again after an expiry or a deletion.

use zk_proto::{acl::digest_id, path};

use super::{
    PrintOnPanic,
    kinds::{CountedWrite, Recipe, Watching},
    options::{Configurable, SHARED_PARENTS, recipe_acl},
};
use crate::{prelude::*, support::created_nodes::without_write};

/// The digits that the server appends to the name of a sequential node.
const SEQUENCE_DIGITS: usize = 10;

/// Which defaults the client has.
#[derive(Clone, Copy, Debug)]
enum Defaults {
    /// Only a `default_acl`.
    General,
    /// Also an `acl_rule` that has rules only for the [`SHARED_PARENTS`].
    RulesForParents,
    /// An `acl_rule` that has a different rule for each path.
    RuleForEachPath,
}

impl Defaults {
    fn configure(self, builder: Builder) -> Builder {
        let builder = builder.default_acl(&named_acl("default"));
        match self {
            Self::General => builder,
            Self::RulesForParents => builder.acl_rule(|path| SHARED_PARENTS.contains(&path).then(|| named_acl(path))),
            Self::RuleForEachPath => builder.acl_rule(|path| Some(rule_for_each_path(path))),
        }
    }

    /// Returns the default ACL of the node at `path`.
    fn acl_of(self, path: &str) -> Vec<Acl> {
        match self {
            Self::RulesForParents if SHARED_PARENTS.contains(&path) => named_acl(path),
            Self::General | Self::RulesForParents => named_acl("default"),
            Self::RuleForEachPath => named_acl(path_for_rule(path)),
        }
    }
}

/// Returns an ACL that gives the test clients all permissions, and shows `name` in a failed test.
fn named_acl(name: &str) -> Vec<Acl> {
    vec![Acl::ip(Perms::ALL, "127.0.0.1"), Acl::digest(Perms::READ, &digest_id(name, "password"))]
}

fn rule_for_each_path(path: &str) -> Vec<Acl> {
    // The node of a downgraded writer is not sequential, but is named like that of any reader.
    let is_reader = path.contains("__READ__") || path.contains("__rlock__");
    named_acl(if is_reader { path_for_rule(path) } else { path })
}

/// Returns what `acl_rule` gets for the node at `path`.
fn path_for_rule(path: &str) -> &str {
    let digits = path.bytes().rev().take_while(u8::is_ascii_digit).count();
    // A claim has the whole name of its item, and is not sequential itself.
    let is_claim = path.contains("/taken/") || path.contains("claims/");
    let is_pin = path.contains("/_witness-");
    if digits >= SEQUENCE_DIGITS && !is_claim && !is_pin { &path[..path.len() - SEQUENCE_DIGITS] } else { path }
}

/// Checks the client's defaults on an entry of the recipe list.
pub(super) fn check(name: &str, recipe: &Recipe) {
    if let Recipe::Watching(recipe) = recipe {
        return check_view_creates_nothing(recipe);
    }
    for defaults in [Defaults::General, Defaults::RuleForEachPath] {
        let _label = PrintOnPanic(format!("{defaults:?}"));
        let use_recipe = async |env: &TestEnv| use_and_recover(env, recipe).await;
        assert_created_acls(name, defaults, use_recipe, |path| {
            // The rule gets the path of a protected create without its unique prefix.
            let is_protected = name == "protected_create" && path.starts_with("/a/_c_");
            defaults.acl_of(if is_protected { "/a/n-" } else { path })
        });
    }
}

fn check_view_creates_nothing(recipe: &Watching) {
    run(async |env| {
        env.server().record_created_nodes();
        let _view = (recipe.follow)(&env.client);
        env.wait_for_retries().await;
        env.expire(&env.client);
        env.wait_for_retries().await;
        assert_eq!(env.server().created_nodes(), []);
    });
}

async fn use_and_recover(env: &TestEnv, recipe: &Recipe) {
    let client = &env.client;
    match recipe {
        Recipe::Exclusive(recipe) => {
            (recipe.prepare)(client).await.unwrap();
            let _holder = (recipe.acquire)(client).await.unwrap();
            let _waiter = env.expect_blocked(env.spawn((recipe.acquire_as_rival)(client))).await;
            expire_and_delete(env).await;
        }
        Recipe::Watching(_) => unreachable!("a view creates no node"),
        Recipe::KeptNode(keep) => {
            let keeper = keep(client);
            env.expect_kept_node(&*keeper).await;
            expire_and_delete(env).await;
            env.expect_kept_node(&*keeper).await;
        }
        Recipe::Waiting(recipe) => {
            (recipe.block)(client).await.unwrap();
            let _waiter = env.expect_blocked(env.spawn((recipe.wait)(client))).await;
            expire_and_delete(env).await;
            (recipe.unblock)(client).await.unwrap();
            env.wait_for_retries().await;
        }
        Recipe::OneShot(new) | Recipe::CountedWrite(CountedWrite { new, .. }) => {
            let call = new(client);
            call().await.unwrap();
            expire_and_delete(env).await;
            call().await.unwrap();
        }
    }
}

/// Makes a running recipe create its nodes again: first in a new session, and then with all their
/// parents.
async fn expire_and_delete(env: &TestEnv) {
    env.expire(&env.client);
    env.wait_for_retries().await;
    // One transaction, so that the recipe cannot add a child between two deletes.
    let nodes: Vec<_> = env.acls_by_path().into_keys().rev().collect();
    nodes.iter().fold(env.other_client.multi(), |multi, path| multi.delete(path, None)).await.unwrap();
    env.wait_for_retries().await;
}

/// Checks a recipe with no option, with each option, and with all options. Does so with and without
/// its `acl` setter.
pub(super) fn check_with_options(name: &str, recipe: &Configurable) {
    let options: Vec<_> = recipe.setters.iter().copied().filter(|setter| *setter != "acl").collect();
    let single_options = options.iter().map(|option| vec![*option]);
    for options in single_options.chain([Vec::new(), options.clone()]) {
        let with_acl = [&options[..], &["acl"]].concat();
        for (setters, defaults) in [
            (options, Defaults::RuleForEachPath),
            (with_acl.clone(), Defaults::General),
            (with_acl, Defaults::RulesForParents),
        ] {
            let _label = PrintOnPanic(format!("{setters:?}, {defaults:?}"));
            let use_recipe = async |env: &TestEnv| {
                let _running = (recipe.run)(env.client.clone(), setters.clone()).await.unwrap();
                expire_and_delete(env).await;
            };
            assert_created_acls(name, defaults, use_recipe, |path| {
                let has_rule = matches!(defaults, Defaults::RulesForParents) && SHARED_PARENTS.contains(&path);
                let has_recipe_acl = setters.contains(&"acl") && !has_rule && !is_exempt_from_queue_acl(path);
                if has_recipe_acl { recipe_acl() } else { defaults.acl_of(path) }
            });
        }
    }
}

/// Returns whether the node is a receipt, or belongs to the lock of `in_turn`.
fn is_exempt_from_queue_acl(path: &str) -> bool {
    path.contains("-turn") || path::parent(path).is_some_and(|parent| parent.ends_with("-receipts"))
}

fn assert_created_acls(
    name: &str,
    defaults: Defaults,
    script: impl AsyncFn(&TestEnv),
    expected: impl Fn(&str) -> Vec<Acl>,
) {
    let record = async |env: TestEnv| {
        env.server().record_created_nodes();
        script(&env).await;
        let server = env.server();
        Vec::from_iter(server.created_nodes().into_iter().map(|node| (server.is_container(node.stat.czxid), node)))
    };
    let nodes = run_with(|builder| defaults.configure(builder), record);
    assert!(!nodes.is_empty(), "the recipe has created no node");
    for (is_container, node) in nodes {
        // Only a double barrier writes to its container.
        let refuses_data = is_container && !name.ends_with("double_barrier");
        let acl = expected(&node.path);
        assert_eq!(node.acl, if refuses_data { without_write(acl) } else { acl }, "{}", node.path);
    }
}
