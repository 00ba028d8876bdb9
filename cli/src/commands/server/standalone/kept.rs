//! Settings that stay with the data directory of the node, so that `plimsoll spu run` treats it as `standalone` did.

use plimsoll_host::config::load_toml;
use plimsoll_host::text;
use plimsoll_spu::SpuSettings;
use toml::Table;

use super::super::settings::GivenValues;
use crate::exit::Failure;
use crate::files;

const FILE: &str = "standalone.toml";
/// The marks of the disk, and the creation of topics while the feature level does not let the cluster keep it.
const KEYS: [&str; 3] = ["mark_base", "auto_create_topics", "default_partitions"];

/// Writes the file if its content changes. A full disk does not stop the start.
pub(super) fn write(settings: &SpuSettings) {
    let mut values = Table::try_from(settings).expect("settings are data");
    values.retain(|name, _| KEYS.contains(&name));
    let wanted = format!(
        "# Written by `plimsoll standalone`. `plimsoll spu run` takes these as its defaults.\n{values}"
    );
    for path in settings.data_dirs.iter().map(|dir| dir.join(FILE)) {
        if !text::read(&path).is_ok_and(|found| found == wanted)
            && let Err(error) = files::replace(&path, &wanted)
        {
            tracing::warn!(
                "the server can't write {}, and tries again at its next start: {error}",
                path.display()
            );
        }
    }
}

/// Adds the settings from a data directory that `standalone` has used.
pub(crate) fn with_kept_keys(mut given: GivenValues) -> Result<GivenValues, Failure> {
    let settings: SpuSettings = given.settings()?;
    if let Some(path) = settings.data_dirs.iter().map(|dir| dir.join(FILE)).find(|path| path.exists()) {
        let mut values = load_toml::<Table>(&path)?;
        values.retain(|name, _| KEYS.contains(&name));
        given.add_file(&path, values);
    }
    Ok(given)
}
