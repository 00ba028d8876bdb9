//! Single writes into a directory, without a cluster.

use std::time::Duration;

use anyhow::{Result, ensure};
use plimsoll_host::Clock;

use crate::store::Store;

pub(crate) async fn a_write_under_way_does_not_create_the_directory_again(mut store: Store) -> Result<()> {
    let direct = store.direct();
    for pause_ms in 0..10 {
        let name = format!("cluster/{pause_ms}/object");
        let mut write = direct.objects().put(&name, vec!["text".into()]);
        if futures::poll!(&mut write).is_ready() {
            continue;
        }
        Clock::real().sleep(Duration::from_millis(pause_ms)).await;
        store.stop()?;
        let written = write.await;
        ensure!(direct.objects().put("cluster/late", Vec::new()).await.is_err());

        store.go_on().await?;
        ensure!(written.is_err() || direct.objects().get(&name, None).await? == "text");
    }
    Ok(())
}

pub(crate) async fn a_write_passes_the_remains_of_a_crash_and_leaves_none(store: Store) -> Result<()> {
    let direct = store.direct();
    direct.objects().put("a/b/c#1", vec!["cut off".into()]).await?;

    direct.objects().put("a/b/c", vec!["two ".into(), "parts".into()]).await?;
    ensure!(direct.objects().put("a/b", Vec::new()).await.is_err(), "a folder has this name");
    ensure!(direct.objects().put("../outside", Vec::new()).await.is_err());

    assert_eq!(direct.objects().get("a/b/c", None).await?, "two parts");
    assert_eq!(Vec::from_iter(store.everything().await), ["", "a", "a/b", "a/b/c", "a/b/c#1"]);
    Ok(())
}
