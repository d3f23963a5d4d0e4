//! Procedures for a tree whose root is the path of a recipe, so that its siblings are outside.

use zk_proto::recipes::{AtomicNumber, Effect};
use zk_tokio::{Error, ErrorCode};

use super::{
    fleet::put_and_work,
    page::steps,
    procedures::ANONYMOUS,
    site::{OLD_PASSWORD, Site},
};
use crate::prelude::*;

#[derive(Clone, Copy, Debug)]
enum Recipe {
    ExactQueue,
    ExactlyOnceCounter,
}

impl Recipe {
    const ALL: [Self; 2] = [Self::ExactQueue, Self::ExactlyOnceCounter];

    /// Returns the recipe's path, and that of its sibling.
    fn paths(self) -> [&'static str; 2] {
        match self {
            Self::ExactQueue => ["/mails", "/mails-receipts"],
            Self::ExactlyOnceCounter => ["/runs", "/runs-ops"],
        }
    }

    /// Returns a site whose tree is this recipe. A client with `settings` has used it.
    fn site(self, name: &str, settings: &str) -> Site {
        let mut site = Site::on_shared_server(&format!("{name}-{self:?}"));
        site.configure(settings);
        let [tree, sibling] = self.paths().map(|path| format!("{}{path}", site.chroot()));
        site.set_variable("TREE", &tree);
        // The first of these never exists.
        site.set_variable("SIBLINGS", &format!("{tree}-dead {sibling}"));
        // Under load, the sibling's container is never empty, so the server does not delete it.
        let client = site.client().unwrap();
        let child = format!("{}/in-use", self.paths()[1]);
        site.runtime.block_on(async { client.create(&child, b"").parents().await }).unwrap();
        self.write(&site).unwrap();
        site
    }

    /// Uses the recipe in a new client with the site's settings.
    fn write(self, site: &Site) -> Result<(), Error> {
        let client = site.client().unwrap();
        site.runtime.block_on(async {
            match self {
                Self::ExactQueue => put_and_work(client.clone()).await?,
                Self::ExactlyOnceCounter => {
                    let counter = AtomicNumber::new(&client, self.paths()[0])?.effect(Effect::ExactlyOnce);
                    counter.add(1).await?;
                }
            }
            client.close().await
        })
    }

    fn assert_closed_to(self, outsider: &str, site: &Site) {
        let outsider = site.outsider(outsider).unwrap();
        for path in self.paths() {
            let read = site.runtime.block_on(async { outsider.get_data(path).await });
            assert_eq!(read.unwrap_err().code(), Some(ErrorCode::NoAuth), "{path}");
        }
    }
}

fn old_settings() -> String {
    format!("auth = '{OLD_PASSWORD}'\ndefault_acl = 'auth::cdrwa'")
}

#[test]
#[ignore = "nightly"]
fn changing_a_password_covers_the_siblings() {
    for recipe in Recipe::ALL {
        let mut site = recipe.site("siblings-digest", &old_settings());

        for step in steps::<4>("Change a digest password") {
            site.apply(&step).unwrap();
            recipe.write(&site).unwrap();
        }

        recipe.assert_closed_to(&old_settings(), &site);
    }
}

#[test]
#[ignore = "nightly"]
fn a_sibling_that_is_left_out_refuses_the_new_password() {
    for recipe in Recipe::ALL {
        let mut site = recipe.site("siblings-left-out", &old_settings());
        site.set_variable("SIBLINGS", "");

        for step in steps::<4>("Change a digest password") {
            site.apply(&step).unwrap();
        }

        assert_eq!(recipe.write(&site).unwrap_err().code(), Some(ErrorCode::NoAuth), "{recipe:?}");
    }
}

#[test]
#[ignore = "nightly"]
fn turning_on_acls_covers_the_siblings() {
    let [changes @ .., list_open_nodes] = steps::<4>("Turn on ACLs");
    for recipe in Recipe::ALL {
        let mut site = recipe.site("siblings-acls", ANONYMOUS);
        assert!(site.apply(&list_open_nodes).unwrap().contains(recipe.paths()[1]));

        for step in &changes {
            site.apply(step).unwrap();
            recipe.write(&site).unwrap();
        }

        assert_eq!(site.apply(&list_open_nodes).unwrap(), "");
        recipe.assert_closed_to(ANONYMOUS, &site);
    }
}

#[test]
fn a_step_fails_if_it_may_not_change_a_sibling() {
    let (server, zk) = in_memory();
    let mut site = Site::in_memory(&server);
    site.set_variable("SIBLINGS", "/app-receipts /app-dead");
    let [_, grant, _, _] = steps("Change a digest password");
    site.apply(&grant).unwrap();

    zk.ok("create /app-receipts --acl world:anyone:r");

    assert!(site.apply(&grant).is_err());
}
