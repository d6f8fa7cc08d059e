//! Short labels for messages, where there is no space for the full text.
//!
//! The input is the notation of scripts; what cannot be read as such is shown as it is.

/// What a message is for; decides its colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Votes, pre-votes and the call to campaign.
    Vote,
    /// Entries, or a probe for the position where the logs match.
    Append,
    /// The response to an append.
    Answer,
    /// A heartbeat or its answer.
    Heartbeat,
    /// The offer of a snapshot, or its response.
    Snapshot,
    /// Proposals and reads that a follower forwards.
    Forward,
}

impl Kind {
    /// All kinds, in the order of the legend.
    pub(super) const ALL: [Self; 6] =
        [Self::Vote, Self::Append, Self::Answer, Self::Heartbeat, Self::Snapshot, Self::Forward];

    /// Derives the kind from the text of a message.
    pub(super) fn from_text(text: &str, is_heartbeat: bool) -> Self {
        if is_heartbeat {
            return Self::Heartbeat;
        }
        match parts(text).map_or("", |(name, _)| name) {
            "AppendEntries" => Self::Append,
            "AppendEntriesResponse" => Self::Answer,
            "InstallSnapshot" | "InstallSnapshotResponse" | "FetchEntry" | "FetchEntryResponse" => {
                Self::Snapshot
            }
            "PreVote"
            | "PreVoteResponse"
            | "RequestVote"
            | "RequestVoteResponse"
            | "TimeoutNow" => Self::Vote,
            _ => Self::Forward,
        }
    }

    /// The name in the style sheet.
    pub(super) const fn class(self) -> &'static str {
        match self {
            Self::Vote => "vote",
            Self::Append => "append",
            Self::Answer => "answer",
            Self::Heartbeat => "heartbeat",
            Self::Snapshot => "snapshot",
            Self::Forward => "forward",
        }
    }

    /// The name in the legend.
    pub(super) const fn title(self) -> &'static str {
        match self {
            Self::Vote => "votes",
            Self::Append => "AppendEntries",
            Self::Answer => "its answer",
            Self::Heartbeat => "heartbeat",
            Self::Snapshot => "snapshot",
            Self::Forward => "forwarded",
        }
    }
}

/// A message in few words: `Append [10@4 … 15@4]`.
pub(super) fn short(text: &str) -> String {
    let Some((name, fields)) = parts(text) else { return text.to_owned() };
    match name {
        "AppendEntries" => format!("Append {}", entries(fields)),
        "AppendEntriesResponse" if fields.starts_with("conflict") => {
            format!("conflict {}", value(fields, "hint"))
        }
        "AppendEntriesResponse" => match (value(fields, "match"), value(fields, "accepted")) {
            (matched, accepted) if matched == accepted || accepted.is_empty() => {
                format!("match {matched}")
            }
            (matched, accepted) => format!("match {matched}, accepted {accepted}"),
        },
        "PreVote" | "RequestVote" | "InstallSnapshot" => {
            format!("{name} {}", fields.trim_start_matches("last="))
        }
        "PreVoteResponse" => format!("pre-vote {fields}"),
        "RequestVoteResponse" => format!("vote {fields}"),
        "InstallSnapshotResponse" => format!("snapshot match {}", value(fields, "match")),
        "ReadIndex" => format!("ReadIndex {}", value(fields, "batch")),
        "ReadIndexResponse" => format!("read at {}", value(fields, "index")),
        "ProposeResponse" => fields.to_owned(),
        _ => format!("{name} {fields}").trim_end().to_owned(),
    }
}

/// Cuts a text to `chars_max` characters, the last of which is an ellipsis if some were cut.
pub(super) fn clip(text: &str, chars_max: usize) -> String {
    if text.chars().count() <= chars_max {
        return text.to_owned();
    }
    text.chars().take(chars_max.saturating_sub(1)).chain(['…']).collect()
}

/// Breaks a text into lines of at most `chars_max` characters, at spaces.
pub(super) fn wrap(text: &str, chars_max: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for paragraph in text.lines() {
        let mut line = String::new();
        for word in paragraph.split_whitespace() {
            let is_full = line.chars().count() + 1 + word.chars().count() > chars_max;
            if is_full && !line.is_empty() {
                lines.push(core::mem::take(&mut line));
            }
            if !line.is_empty() {
                line.push(' ');
            }
            line.push_str(&clip(word, chars_max));
        }
        lines.push(line);
    }
    lines
}

/// The name of a message and its content: what follows `n1@4 → n2 `.
fn parts(text: &str) -> Option<(&str, &str)> {
    let (_, after) = text.split_once(" → ")?;
    let (_, message) = after.split_once(' ')?;
    Some(message.split_once(' ').unwrap_or((message, "")))
}

fn value<'a>(fields: &'a str, name: &str) -> &'a str {
    let named = |word: &'a str| word.strip_prefix(name)?.strip_prefix('=');
    fields.split_whitespace().find_map(named).unwrap_or_default()
}

fn entries(fields: &str) -> String {
    let inside = fields.split_once('[').and_then(|(_, after)| after.split_once(']'));
    let ids: Vec<&str> = inside.map_or("", |(ids, _)| ids).split_whitespace().collect();
    match ids.as_slice() {
        [] => format!("[] commit={}", value(fields, "commit")),
        [one] => format!("[{one}]"),
        [one, two] => format!("[{one} {two}]"),
        [first, .., last] => format!("[{first} … {last}]"),
    }
}
