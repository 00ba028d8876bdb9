//! `scripts/plimsoll`: a first run is not silent for minutes.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use crate::process::Folder;

#[test]
fn the_first_run_says_that_it_builds_and_later_ones_do_not() {
    let folder = Folder::new("script");
    let target = folder.path("target");
    // Builds at once what prints its arguments.
    let cargo = format!(
        "#!/bin/sh\nmkdir -p '{target}/debug'\nprintf '#!/bin/sh\\necho ran \"$@\"\\n' >'{target}/debug/plimsoll'\n\
         chmod +x '{target}/debug/plimsoll'\n"
    );
    // Tells of a disk with 4 TiB free.
    let stat = "#!/bin/sh\necho 4096 1073741824 0 0\n";
    for program in [folder.file("cargo", &cargo), folder.file("stat", stat)] {
        std::fs::set_permissions(program, std::fs::Permissions::from_mode(0o755)).expect("our own file");
    }
    let path = format!("{}:{}", folder.0.display(), std::env::var("PATH").unwrap_or_default());
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts/plimsoll");
    for first in [true, false] {
        let mut run = Command::new(&script);
        let run = run.args(["topic", "list"]).env("PATH", &path).env("CARGO_TARGET_DIR", &target);
        let output = run.output().expect("the script runs");
        let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert_eq!((output.status.code(), out.as_ref()), (Some(0), "ran topic list\n"), "{err}");
        assert_eq!(err.contains("building it now"), first, "{err}");
    }
}
