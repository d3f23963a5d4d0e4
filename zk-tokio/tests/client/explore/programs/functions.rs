//! Examples that do one thing and return.

use std::collections::BTreeSet;

use zk_testing::tokio::{Cluster, explore};
use zk_tokio::recipes::Lock;

use super::{export_tree, fenced_lock, quickstart, sequential_ids, subtree};
use crate::explore::support::{Outcome, count, explore_some, is_fault, prepare, retry, text};

#[test]
fn a_subtree_is_made_whole_and_removed_whole() {
    explore(async |cluster: Cluster| -> Outcome {
        let operator = cluster.connect().await?;

        retry(|| subtree::prepare(&operator, "orders")).await?;
        assert_eq!(count(&cluster, "/clusters/orders"), 3);

        prepare(&cluster, &[("/clusters/orders/brokers/1", "")]).await?;
        retry(|| subtree::remove(&operator, "orders")).await?;
        assert_eq!(count(&cluster, "/clusters"), 0);
        Ok(())
    });
}

#[test]
fn an_export_is_complete() {
    explore(async |cluster: Cluster| -> Outcome {
        prepare(&cluster, &[("/app/hosts/db", "10.0.0.7"), ("/app/name", "a\n")]).await?;
        let mut exported = Vec::new();

        let client = cluster.connect().await?;
        while let Err(error) = export_tree::export(&client, "/app", &mut exported).await {
            assert!(error.downcast_ref().is_some_and(is_fault), "{error}");
        }

        assert_eq!(String::from_utf8(exported)?, "/app\t\n/app/hosts\t\n/app/hosts/db\t10.0.0.7\n/app/name\ta\\n\n");
        Ok(())
    });
}

#[test]
fn sequential_ids_are_unique_and_increase() {
    explore(async |cluster: Cluster| -> Outcome {
        let two_ids = async || {
            let client = cluster.connect().await.unwrap();
            let mut ids = Vec::new();
            while ids.len() < 2 {
                match sequential_ids::next_id(&client).await {
                    Ok(id) => ids.push(id),
                    Err(error) => assert!(error.downcast_ref().is_some_and(is_fault), "{error}"),
                }
            }
            assert!(ids.is_sorted());
            ids
        };

        let (first, second) = tokio::join!(two_ids(), two_ids());

        assert_eq!(first.iter().chain(&second).collect::<BTreeSet<_>>().len(), 4);
        Ok(())
    });
}

#[cfg(feature = "json")]
#[test]
fn the_metadata_store_loses_no_change() {
    explore(async |cluster: Cluster| -> Outcome {
        let add = async |column: &str| -> Outcome {
            let store = super::metadata_store::MetadataStore::<Vec<String>>::new(&cluster.connect().await?);
            loop {
                let (mut columns, version) = retry(|| store.get("orders")).await?.unzip();
                let columns = columns.get_or_insert_default();
                if columns.iter().any(|known| known == column) {
                    return Ok(());
                }
                columns.push(column.to_owned());
                match store.put("orders", columns, version).await {
                    Ok(Some(_)) => return Ok(()),
                    Ok(None) => assert!(!text(&cluster, "/documents/orders").unwrap_or_default().contains(column)),
                    Err(error) => assert!(is_fault(&error), "{error}"),
                }
            }
        };

        tokio::try_join!(add("price"), add("date"))?;

        let stored = text(&cluster, "/documents/orders").unwrap_or_default();
        assert!([r#"["price","date"]"#, r#"["date","price"]"#].contains(&stored.as_str()), "{stored}");
        Ok(())
    });
}

#[test]
fn withdrawals_under_a_fenced_lock_do_not_overwrite_each_other() {
    explore(async |cluster: Cluster| -> Outcome {
        prepare(&cluster, &[("/balance", "100"), ("/lock", "")]).await?;
        // Returns the least and the most that it has withdrawn, and its token.
        let withdraw = async |amount| -> Outcome<_> {
            let client = cluster.connect().await?;
            let lock = Lock::new(&client, "/lock")?;
            let held = retry(|| lock.acquire()).await?;
            let (least, most) = match fenced_lock::withdraw(&client, &held, amount).await {
                Ok(()) => (amount, amount),
                Err(error) if error.downcast_ref::<zk_tokio::Error>().unwrap().is_certainly_not_applied() => (0, 0),
                Err(_) => (0, amount),
            };
            Ok((least, most, held.fencing_token()))
        };

        let (first, second) = tokio::try_join!(withdraw(30), withdraw(5))?;

        let withdrawn = 100 - text(&cluster, "/balance").unwrap_or_default().parse::<i64>()?;
        assert!([first.0, first.1].iter().any(|one| [second.0, second.1].contains(&(withdrawn - one))), "{withdrawn}");
        let mut disk = fenced_lock::Disk::default();
        disk.write("later", first.2.max(second.2))?;
        assert!(disk.write("earlier", first.2.min(second.2)).is_err());
        Ok(())
    });
}

#[test]
fn exported_metrics_count_each_outcome_once() {
    explore(async |cluster: Cluster| -> Outcome {
        let client = cluster.connect().await?;
        let mut succeeded = 0;
        for _ in 0..3 {
            succeeded += u32::from(client.set_data("/", b"").await.is_ok());
        }

        let exported = client.metrics().to_prometheus();

        let counts = exported.lines().filter(|line| line.starts_with("zk_requests_total{operation=\"setData\""));
        assert_eq!(counts.map(|line| line.rsplit(' ').next().unwrap().parse::<u32>().unwrap()).sum::<u32>(), 3);
        assert!(exported.contains(&format!("{{operation=\"setData\",outcome=\"ok\"}} {succeeded}\n")), "{exported}");
        Ok(())
    });
}

#[test]
fn the_quick_start_ends_and_names_the_fault_or_leaves_nothing_behind() {
    explore_some(120, async |cluster: Cluster| -> Outcome {
        let client = cluster.connect().await?;

        match quickstart::visit(&client).await {
            Ok(()) => assert_eq!(cluster.children("/"), Some(vec!["zookeeper".to_owned()])),
            Err(error) => assert!(is_fault(&error) || matches!(error, zk_tokio::Error::Watch(_)), "{error}"),
        }
        Ok(())
    });
}
