package processor

import (
	"weir/node/api"
	"weir/node/peers"
)

// Routes adds the calls over HTTP to the table.
func (ps *Processors) Routes(t *api.Table) {
	api.Add(t, api.RightSubmit, "POST /register", "Register a processor", ps.register)
	api.Add(t, api.RightSubmit, "POST /action", "Have processors work on data, one after the other", ps.act)
	api.Add(t, api.RightSubmit, "POST /complete", "End a step that a processor has accepted", ps.complete)
	api.Add(t, api.RightLook, "GET /meta", "List processors", ps.meta)
	api.Add(t, api.RightAdmin, "DELETE /v1/processors/{name}/{id}", "Take a processor out", ps.unregister)
}

// Answers are the calls of peers.
func (ps *Processors) Answers() map[string]peers.Answer {
	return map[string]peers.Answer{"processor/complete": peers.Once(ps.completed), "processor/figures": peers.Once(ps.ownFigures)}
}
