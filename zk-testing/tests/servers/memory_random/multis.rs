//! The operations of a multi, mostly valid ones.

use zk_proto::code::OpCode;
use zk_testing::{Server, server::Version};

use crate::memory_random::{step::Body, step_generator::StepGenerator};

/// Draws a few writes, and rarely another operation among them.
pub(crate) fn writes(draw: &mut StepGenerator, server: &Server) -> Vec<(OpCode, Body)> {
    let weights = [
        (20, OpCode::Create),
        (20, OpCode::Create2),
        (8, OpCode::CreateContainer),
        (8, OpCode::CreateTtl),
        (16, OpCode::Delete),
        (20, OpCode::SetData),
        (20, OpCode::Check),
    ];
    let invalid_ops = [OpCode::GetData, OpCode::SetAcl, OpCode::Exists, OpCode::Sync, OpCode::GetAcl];
    let mut parts = parts(draw, server, &weights, &invalid_ops);
    // 3.8 fails half-way at a null path, and leaves a gap in the transaction numbers.
    if server.options().version == Version::V3_8 {
        parts.retain(|(_, part)| !part.has_null_path());
    }
    // Later operations of the multi see such a container as an ephemeral node. Afterwards it is a
    // container.
    parts.retain(|(op, part)| !part.is_ephemeral_container(*op));
    parts
}

/// Draws a few reads, and rarely another operation among them.
pub(crate) fn reads(draw: &mut StepGenerator, server: &Server) -> Vec<(OpCode, Body)> {
    let weights = [(20, OpCode::GetData), (20, OpCode::GetChildren)];
    parts(draw, server, &weights, &[OpCode::SetData, OpCode::GetChildren2, OpCode::Exists, OpCode::Check])
}

fn parts(
    draw: &mut StepGenerator,
    server: &Server,
    weights: &[(usize, OpCode)],
    invalid_ops: &[OpCode],
) -> Vec<(OpCode, Body)> {
    let len = draw.rng.weighted(&[(3, 0), (40, 1), (30, 2), (20, 3), (10, 5), (2, 9)]);
    let part = |draw: &mut StepGenerator| {
        let op = if draw.rng.chance(1) { draw.rng.pick(invalid_ops) } else { draw.rng.weighted(weights) };
        (op, draw.body(op, server))
    };
    (0..len).map(|_| part(draw)).collect()
}
