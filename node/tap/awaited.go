package tap

// Awaited says that a client waits for the ack of each record, so a sink that buffers stores it at once.
func (*httpTap) Awaited() bool { return true }
