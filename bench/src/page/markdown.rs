//! All rows of results as tables in Markdown. What is missing in a result is left out.

use core::fmt;

use serde_json::Value;

/// Results with their headings.
pub(super) struct Markdown<'a>(pub(super) &'a [Value]);

impl fmt::Display for Markdown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, found) in self.0.iter().enumerate() {
            if at > 0 {
                writeln!(f)?;
            }
            writeln!(f, "## {}\n", cell(text(&found["title"])))?;
            if let Some(command) = found["command"].as_str() {
                writeln!(f, "```sh\n{}\n```\n", command.replace('`', "'"))?;
            }
            writeln!(f, "On {}.\n", cell(text(&found["machine"])))?;
            let rows = found["result"]["rows"].as_array().map_or(&[][..], Vec::as_slice);
            let is_compared = rows.iter().any(|row| row["ratio"].is_number());
            if is_compared {
                writeln!(f, "| row | ours | peer | | ratio | quarters | target | met | pairs |")?;
                writeln!(f, "|---|---|---|---|---|---|---|---|---|")?;
            } else {
                writeln!(f, "| row | ours | target | met |")?;
                writeln!(f, "|---|---:|---|---|")?;
            }
            rows.iter().try_for_each(|row| line(f, row, is_compared))?;
        }
        Ok(())
    }
}

fn line(f: &mut fmt::Formatter<'_>, row: &Value, is_compared: bool) -> fmt::Result {
    let ours = format!("{} {}", short(number(&row["ours"])), text(&row["unit"]));
    write!(f, "| {} | {} |", cell(text(&row["name"])), cell(ours.trim_end()))?;
    let has_ratio = row["ratio"].is_number();
    if has_ratio {
        write!(f, " {} | {} |", short(number(&row["peer"])), cell(text(&row["peer_name"])))?;
        let [low, high] = [0, 1].map(|at| number(&row["ratio_quarters"][at]));
        write!(f, " {:.2} | {low:.2}–{high:.2} |", number(&row["ratio"]))?;
    } else if is_compared {
        f.write_str(" – | – | | |")?;
    }
    let sign = if row["bound"] == "at most" { '≤' } else { '≥' };
    let target = row["target"].as_f64();
    let target = target.map_or_else(String::new, |target| format!("{sign} {}", short(target)));
    let met = row["met"].as_bool().map_or("", |met| if met { "yes" } else { "**no**" });
    write!(f, " {target} | {met} |")?;
    if has_ratio {
        let count = |name: &str| row[name].as_u64().unwrap_or_default();
        let (pairs, dropped) = (count("pairs"), count("pairs_dropped"));
        let mark = if counts_disturbed(row) { ", disturbed ones too" } else { "" };
        write!(f, " {pairs} of {}{mark} |", pairs + dropped)?;
    } else if is_compared {
        f.write_str("  |")?;
    }
    writeln!(f)
}

/// Whether the figures of a row include disturbed pairs, because too few others were left.
pub(super) fn counts_disturbed(row: &Value) -> bool {
    row["pairs_disturbed"].as_u64() > row["pairs_dropped"].as_u64()
}

pub(super) fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or(f64::NAN)
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Escapes text so that it neither ends a cell nor is read as markup.
pub(super) fn cell(text: &str) -> String {
    let escaped = [('&', "&amp;"), ('<', "&lt;"), ('>', "&gt;"), ('"', "&quot;"), ('\'', "&#39;")];
    let marks = escaped.into_iter().chain([('|', "\\|"), ('\n', " ")]);
    marks.fold(text.into(), |text: String, (mark, shown)| text.replace(mark, shown))
}

/// Formats a number with three digits, and with `k` or `M` if it is large.
pub(super) fn short(number: f64) -> String {
    let digits = |number: f64| {
        let places = match number.abs() {
            large if large >= 99.95 => return format!("{number:.0}"),
            medium if medium >= 9.995 => 1,
            _ => 2,
        };
        let text = format!("{number:.places$}");
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    };
    match number.abs() {
        nothing if !nothing.is_finite() => "–".into(),
        millions if millions >= 999_500.0 => format!("{} M", digits(number / 1e6)),
        thousands if thousands >= 9_999.5 => format!("{} k", digits(number / 1e3)),
        _ => digits(number),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Each line has as many cells as the header, even if a row lacks figures.
    #[test]
    fn lines_have_as_many_cells_as_the_head() {
        let alone = json!({ "name": "index", "unit": "B", "ours": 8.0, "target": null });
        let mut other = alone.clone();
        other["ratio"] = json!(1.0);
        let found = json!({ "result": { "rows": [alone, other] } });
        let text = Markdown(&[found]).to_string();
        let cells: Vec<_> = text.lines().filter(|line| line.starts_with('|')).collect();
        let counts: Vec<_> = cells.iter().map(|line| line.matches('|').count()).collect();
        assert_eq!(counts, [10; 4], "{text}");
    }

    /// Numbers have three digits and a suffix.
    #[test]
    fn numbers_are_short() {
        let cases = [(0.0, "0"), (1.5, "1.5"), (12.34, "12.3"), (9984.0, "9984")];
        let large = [(11_000.0, "11 k"), (2_130_000.0, "2.13 M"), (999_999.0, "1 M")];
        for (number, text) in cases.into_iter().chain(large) {
            assert_eq!(short(number), text);
        }
    }
}
