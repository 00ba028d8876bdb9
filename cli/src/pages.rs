//! Tables in the documentation that tests derive from the program.

use std::path::Path;

/// Checks that a page of `docs` has these tables, each between `<!-- KIND of NAME -->` and `<!-- end of NAME -->`.
/// With `PLIMSOLL_WRITE_DOCS=1` it corrects the page instead.
pub(crate) fn assert_tables(page: &str, kind: &str, tables: &[(&str, String)]) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(page);
    let found = std::fs::read_to_string(&path).expect("the page is there");
    let mut exact = found.clone();
    for (name, table) in tables {
        let (begin, end) = (format!("<!-- {kind} of {name} -->\n"), format!("<!-- end of {name} -->"));
        let from = exact.find(&begin).expect("the page has the table's begin") + begin.len();
        let to = exact.find(&end).expect("the page has the table's end");
        exact.replace_range(from..to, table);
    }
    if std::env::var_os("PLIMSOLL_WRITE_DOCS").is_some() {
        #[expect(clippy::disallowed_methods, reason = "a page of the documentation, on request")]
        std::fs::write(&path, &exact).expect("the page can be written");
        return;
    }
    assert!(exact == found, "run this test with PLIMSOLL_WRITE_DOCS=1: docs/{page} should be\n{exact}");
}
