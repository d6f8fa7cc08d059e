//! A page that shows the faults and the operations of a run over time, with a row for each process.

use std::fmt::Write as _;
use std::time::Duration;

use super::Record;
use super::history::End;

const PIXELS_PER_SECOND: f64 = 200.0;

/// The height of the row of a process, and of one line in it.
const ROW: usize = 100;
const LINE: usize = 14;

/// A row has this many lines for faults, which take them in turn, and then one for answers and one
/// for failures.
const FAULT_LINES: usize = 4;

const STYLE: &str = "body { font: 14px sans-serif } svg { font-size: 11px } \
    .fault { fill: #f4c67a } .answered { fill: #2a7f62 } .failed { fill: #c0392b } \
    rect { fill-opacity: .6 } line { stroke: #ccc }";

pub(super) fn timeline(title: &str, record: &Record) -> String {
    let x = |time: Duration| 40.0 + time.as_secs_f64() * PIXELS_PER_SECOND;
    let mut shapes = String::new();
    let mut bar = |class: &str, member: usize, line: usize, span: [Duration; 2], text: &str| {
        let (left, y) = (x(span[0]), 20 + member * ROW + line * LINE);
        let (width, [from, to]) = ((x(span[1]) - left).max(1.0), span);
        _ = write!(
            shapes,
            "<rect class={class} x={left:.1} y={y} width={width:.1} height=12>\
             <title>{from:.3?} to {to:.3?}: {}</title></rect>",
            escaped(text)
        );
        if class == "fault" {
            _ = write!(shapes, "<text x={left:.1} y={}>{text}</text>", y + 10);
        }
    };
    let mut lines = vec![0; record.logs.len()];
    for fault in &record.faults {
        for member in &fault.members {
            lines[*member] += 1;
            bar("fault", *member, lines[*member] % FAULT_LINES, fault.span, fault.kind);
        }
    }
    let operations = record.histories.iter().flat_map(|history| &history.operations);
    for operation in operations.clone() {
        let has_failed = !matches!(operation.end, End::Answered(..));
        let class = if has_failed { "failed" } else { "answered" };
        let text = format!("{:?} → {:?}", operation.request, operation.end);
        bar(class, operation.member, FAULT_LINES + usize::from(has_failed), operation.span, &text);
    }
    let seconds = operations.map(|it| it.span[1].as_secs()).max().unwrap_or(0) + 2;
    let (width, height) = (x(Duration::from_secs(seconds)), 20 + record.logs.len() * ROW);
    for second in 0..seconds {
        let x = x(Duration::from_secs(second));
        _ = write!(
            shapes,
            "<line x1={x} x2={x} y1=14 y2={height} /><text x={x} y=11>{second} s</text>"
        );
    }
    for member in 0..record.logs.len() {
        _ = write!(shapes, "<text x=0 y={}>n{}</text>", 60 + member * ROW, member + 1);
    }
    let violations = escaped(&record.violations.join("\n"));
    format!(
        "<!doctype html><meta charset=utf-8><title>{0}</title><style>{STYLE}</style><h1>{0}</h1>\
         <pre>{violations}</pre><p>Yellow: faults. Green: answered operations. Red: failed ones. \
         Point at a bar to read it.</p><svg width={width} height={height}>{shapes}</svg>",
        escaped(title)
    )
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}
