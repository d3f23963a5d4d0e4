//! Retries calls after injected faults. The tests of `zk-tokio` include this file too.

use zk_proto::ErrorCode;

/// Returns whether `error` is of a kind that injected faults cause, unlike `NoNode`, for example.
pub(crate) fn is_caused_by_fault(error: &zk_proto::Error) -> bool {
    use zk_proto::ErrorKind::{Ended, Lost, SessionChanged, TimedOut};
    matches!(error.kind(), Lost | Ended { .. } | SessionChanged | TimedOut { .. })
        || error.code() == Some(ErrorCode::ThrottledOp)
}

/// Retries `call` until it succeeds, or fails for a reason other than a fault. A write whose reply
/// was lost may thus be applied twice.
pub(crate) async fn retry_on_fault<T, F>(mut call: impl FnMut() -> F) -> Result<T, zk_proto::Error>
where
    F: IntoFuture<Output = Result<T, zk_proto::Error>>,
{
    loop {
        match call().await {
            Err(error) if is_caused_by_fault(&error) => {}
            result => return result,
        }
    }
}
