//! What single statements answer.
use raft_runtime::database::Database as _;

use crate::database::Sqlite;

fn empty_database() -> impl FnMut(&str) -> crate::statements::Answer {
    let mut db = Sqlite::open(":memory:".into()).unwrap();
    move |sql| db.apply((sql.to_owned(), Vec::new())).unwrap()
}

#[test]
fn a_statement_that_would_stop_or_part_the_nodes_gets_an_answer() {
    let mut run = empty_database();
    let (script, pragma) = ("SELECT 1;".repeat(50_000), "SELECT * FROM pragma_page_count");
    for sql in ["", "-- note", "END", "ATTACH ':memory:' AS a", "SELECT ?1date", pragma, &script] {
        assert!(run(sql).unwrap_err().starts_with("a replicated statement"), "{sql}");
    }
    assert_eq!(run("SELECT CASE WHEN 1 THEN CAST(x'ff' AS TEXT) END").unwrap(), [["\u{fffd}"]]);
}

#[test]
fn a_table_whose_columns_would_get_random_names_is_not_created() {
    let mut run = empty_database();
    run("CREATE TABLE t AS SELECT 1 AS a, 2 AS a, 3 AS a, 4 AS a, 5 AS a, 6 AS a").unwrap_err();
    run("CREATE TABLE t AS SELECT 1 AS a, 2 AS a").unwrap();
}

#[test]
fn an_index_of_a_column_that_does_not_exist_yet_is_not_created() {
    let mut run = empty_database();
    run("CREATE TABLE t (n)").unwrap();
    run("CREATE INDEX i ON t (\"email\")").unwrap_err();
}

#[test]
fn a_parameter_keeps_its_type() {
    let mut db = Sqlite::open(":memory:".into()).unwrap();
    let mut kind = |value| db.apply(("SELECT typeof(?)".into(), vec![value])).unwrap();
    let kinds = [(-5).into(), 0.5.into(), ().into()].map(|it| kind(it).unwrap().concat().concat());
    assert_eq!(kinds, ["integer", "real", "null"]);
    assert!(kind(u64::MAX.into()).is_err(), "it would be rounded");
}

#[test]
fn a_statement_that_is_repeated_has_the_columns_of_the_present_table() {
    let mut run = empty_database();
    run("CREATE TABLE t AS SELECT 1 AS a").unwrap();
    assert_eq!(run("SELECT * FROM t").unwrap(), [["1"]]);
    run("ALTER TABLE t ADD b DEFAULT 2").unwrap();
    assert_eq!(run("SELECT * FROM t").unwrap(), [["1", "2"]]);
}

#[test]
fn a_statement_that_had_nothing_to_do_has_its_effect_when_it_is_repeated() {
    let mut run = empty_database();
    run("DROP TABLE IF EXISTS t").and_then(|_| run("CREATE TABLE t (n)")).unwrap();
    for drop in ["DROP TRIGGER IF EXISTS fee", "/* migration */ DROP TRIGGER IF EXISTS fee"] {
        assert_eq!(run(drop).is_ok(), drop.starts_with("DROP"));
        run("CREATE TRIGGER fee AFTER INSERT ON t BEGIN SELECT 1; END").unwrap();
        run(drop).unwrap();
    }
}

#[test]
fn a_statement_that_fails_half_way_changes_nothing() {
    let mut run = empty_database();
    run("CREATE TABLE t (n INTEGER) STRICT").unwrap();
    run("INSERT INTO t VALUES (100), (101)").unwrap();
    run("UPDATE t SET n = n * 1.5").unwrap_err();
    assert_eq!(run("SELECT n FROM t").unwrap(), [["100"], ["101"]]);
}

#[test]
fn an_index_that_sqlite_itself_has_written_wrongly_stops_no_node() {
    let rounded = "CREATE TABLE t (a); INSERT INTO t VALUES (1); \
        ALTER TABLE t ADD e REAL DEFAULT 9223372036854775807; CREATE INDEX i ON t (e); \
        UPDATE t SET a = 2";
    let json = "CREATE TABLE t (a, g AS (json_array(a))); CREATE INDEX i ON t (g); \
        INSERT INTO t VALUES (json('[1]'))";
    for script in [rounded, json] {
        let mut run = empty_database();
        script.split(';').for_each(|sql| drop(run(sql).unwrap()));
        assert_eq!(run("DELETE FROM t WHERE a NOT NULL RETURNING 1").unwrap(), [["1"]]);
    }
}

#[test]
fn a_default_that_looks_like_numbered_columns_refuses_nothing() {
    let mut run = empty_database();
    run("CREATE TABLE t (ratios DEFAULT '[\"4:3\", \"5:4\"]')").unwrap();
}
