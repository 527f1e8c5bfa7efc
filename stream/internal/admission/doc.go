// Package admission decides whether an inlet may start a call of its handler. Each reason to wait is a [Rule], and a call starts
// only if all rules allow it: [Pause], [Halt], [Quota], [Breaker] and [RateLimit]. Records that wait stay in the inlet's queue and
// with their senders, as if the handlers were busy. To add a rule, add it to the list in receive.Inlet.connectParts.
//
// The rules admit the records of this node's queue. Work stealing only moves the parts of calls that some node has admitted
// already, so it does not ask them.
//
// A rule owns its state, and has no pointer to the inlet. All rules share the inlet's [Mutex], because asking them and taking the
// records must be one atomic step. The caller of a method must hold it, unless the method's comment says otherwise.
package admission
