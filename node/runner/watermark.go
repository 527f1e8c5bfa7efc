package runner

import (
	"time"

	"weir/internal/state/operator"
	"weir/internal/step/window"
	"weir/node/api"
	"weir/stream"
)

// watermarkOf returns the watermark of a live window's sink, and nil for any other.
func watermarkOf(sink stream.Sink) *api.Watermark {
	step, ok := sink.(interface{ Operator() operator.Operator })
	if !ok {
		return nil
	}
	windows, ok := step.Operator().(interface{ Status() window.Status })
	if !ok {
		return nil
	}
	st := windows.Status()
	out := &api.Watermark{HeldBy: st.HeldBy, Silent: st.Silent, Late: st.Late}
	if !st.Watermark.IsZero() {
		out.Time = st.Watermark.Format(time.RFC3339Nano)
	}
	return out
}
