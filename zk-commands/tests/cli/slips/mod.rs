//! Slips: command lines that their author meant differently, from the habits of sh, zkCli or other
//! tools. `zk` refuses some before they do damage, and warns of others.

mod chroots;
mod holders;
mod lines;
mod misread_values;
mod missing_input;
mod open_nodes;
mod warnings;
