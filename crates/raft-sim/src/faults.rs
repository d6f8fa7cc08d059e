//! What goes wrong in a run: the seed's parameters, the injection of faults, and limits on damage.

pub(crate) mod damage_rules;
pub(crate) mod nemesis;
pub(crate) mod parameters;
