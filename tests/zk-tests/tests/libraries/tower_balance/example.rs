fn discover<S>(
    changes: ServiceChanges,
    mut connect: impl FnMut(&ServiceInstance) -> S,
) -> impl Stream<Item = Result<Change<String, S>, Infallible>> {
    changes.map(move |(node, instance)| match instance {
        Some(instance) => Ok(Change::Insert(node, connect(&instance))),
        None => Ok(Change::Remove(node)),
    })
}
