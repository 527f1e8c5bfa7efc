package send

import (
	"context"
	"slices"

	"weir/stream"
	"weir/stream/internal/meter"
	"weir/stream/internal/watermark"
)

// This file has what an outlet and the inlet of its role need of each other, apart from emitting.

// Inlet is the receiving side of the outlet's role. The outlet calls its methods with no lock held.
type Inlet interface {
	// AskInputEnd reports whether the role has no untried record and will get none, according to the latest responses of its
	// senders. It requests new ones.
	AskInputEnd() (isAllTried bool)
	// AnnounceDownstream tells the role's senders that Outlet.DownstreamRTT or Outlet.BatchDemand has changed.
	AnnounceDownstream()
	// DelayWrite waits while the role's handlers are likely to produce more outputs for the next write of a link. It has the
	// parameters of batching.WriteDelay.Wait.
	DelayWrite(ctx context.Context, urgent, wake chan struct{})
}

// AttachInlet gives the outlet the inlet of its role. The outlet of a tap has none.
func (o *Outlet) AttachInlet(in Inlet) { o.inlet.Store(&in) }

func (o *Outlet) attachedInlet() Inlet {
	if in := o.inlet.Load(); in != nil {
		return *in
	}
	return nil
}

// Config returns the outlet's configuration, with its defaults filled in. The caller must not change it.
func (o *Outlet) Config() *OutletConfig { return &o.cfg }

// RoleHash returns the hash that goes into the ID paths of the role's outputs.
func (o *Outlet) RoleHash() uint64 { return o.roleHash }

// Meter returns the meter of the role's busy, blocked and idle time.
func (o *Outlet) Meter() *meter.Utilization { return o.meter }

// HighWaters returns how far each tap partition is known to have been read.
func (o *Outlet) HighWaters() *watermark.High { return &o.highWaters }

// EdgeGroups summarizes the open edges that lead to a merge or an ordered role.
func (o *Outlet) EdgeGroups() *EdgeGroups { return o.edgeGroups.Load() }

// ReportIfDeadLetter calls OutletConfig.OnDeadLetter if item is a record for stream.PortDead. Emit does that itself, but
// TryEmit leaves it to its caller.
func (o *Outlet) ReportIfDeadLetter(item *Output) {
	if o.cfg.OnDeadLetter != nil && item.Port == stream.PortDead && !item.Position.NoOutput {
		o.cfg.OnDeadLetter(stream.Out{Body: item.Record.Body, Header: item.Record.Header})
	}
}

// OutputsOutliveAck reports whether a downstream role may still read an output of the default port after its input is acked or
// abandoned. No input waits for the acks of a lossy edge, and an assembling role keeps the first copy of a record even if its
// node dies.
func (o *Outlet) OutputsOutliveAck() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.ContainsFunc(o.openEdges, func(e *outboundEdge) bool {
		return e.spec.Port == "" && (e.lossy != nil || e.keyed != nil && e.keyed.key.IsForAssembly())
	})
}

// PrefersFileRefs reports whether all edges of the default port lead to sinks that have output files uploaded from this node.
func (o *Outlet) PrefersFileRefs() (prefers bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range o.openEdges {
		if e.spec.Port != "" {
			continue
		}
		if len(e.senders) == 0 || slices.ContainsFunc(e.senders, func(s *Sender) bool { return !s.prefersFileRefs }) {
			return false
		}
		prefers = true
	}
	return prefers
}
