#![doc = include_str!("index.md")]

#[doc = include_str!("first_program.md")]
pub mod first_program {}

#[doc = include_str!("configuration.md")]
pub mod configuration {}

#[doc = include_str!("service_discovery.md")]
pub mod service_discovery {}

#[doc = include_str!("leader.md")]
pub mod leader {}

#[doc = include_str!("shutdown.md")]
pub mod shutdown {}

#[doc = include_str!("first_test.md")]
pub mod first_test {}

#[doc = include_str!("everyday_tasks.md")]
pub mod everyday_tasks {}

pub mod programs;

#[doc = include_str!("locks.md")]
pub mod locks {}

#[doc = include_str!("elections.md")]
pub mod elections {}

#[doc = include_str!("work_queues.md")]
pub mod work_queues {}

#[doc = include_str!("membership.md")]
pub mod membership {}

#[doc = include_str!("transactions.md")]
pub mod transactions {}

#[doc = include_str!("watches.md")]
pub mod watches {}

#[doc = include_str!("recipes.md")]
pub mod recipes {}

#[doc = include_str!("calls.md")]
pub mod calls {}

#[doc = include_str!("sessions.md")]
pub mod sessions {}

#[doc = include_str!("errors.md")]
pub mod errors {}

#[doc = include_str!("service.md")]
pub mod service {}

#[doc = include_str!("security.md")]
pub mod security {}

#[doc = include_str!("testing.md")]
pub mod testing {}

#[doc = include_str!("blocking.md")]
pub mod blocking {}

#[doc = include_str!("embedding.md")]
pub mod embedding {}

#[doc = include_str!("own_recipe.md")]
pub mod own_recipe {}

#[doc = include_str!("production.md")]
pub mod production {}

#[doc = include_str!("operating.md")]
pub mod operating {}

#[doc = include_str!("troubleshooting.md")]
pub mod troubleshooting {}

#[doc = include_str!("edge_cases.md")]
pub mod edge_cases {}

#[doc = include_str!("coming_from.md")]
pub mod coming_from {}

#[doc = include_str!("glossary.md")]
pub mod glossary {}
