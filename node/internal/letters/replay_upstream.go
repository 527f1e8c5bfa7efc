package letters

// A dead letter may be the fault of a cached response, such as an error inside a 200 that the next role rejects. Where
// that is safe, a replay therefore enters one role earlier, with that role's input, and so gets a new response.

import (
	"maps"

	"weir/internal/dead"
	"weir/internal/record/brokermsg"
	"weir/internal/record/docbuffer"
	"weir/internal/responsecache"
	"weir/internal/roleconfig"
	"weir/stream"
	"weir/topology"
)

// upstreamInput returns the record from which the caching role l.From has made the record of a dead letter.
func upstreamInput(l dead.Letter, c dead.Content) (input dead.Content, ok bool) {
	markerHeader := brokermsg.HeaderResponsePrefix + l.From + responsecache.InputMarkerSuffix
	text, header, buffers := docbuffer.Unpack(c.Body, c.Header)
	text, ok = responsecache.RestoreInput(text, header[markerHeader])
	c.Body, c.Header = docbuffer.Pack(text, header, buffers)
	c.Header = maps.Clone(c.Header)
	for _, name := range []string{markerHeader, stream.HeaderReason, stream.HeaderRole, stream.HeaderAttempts} {
		delete(c.Header, name)
	}
	return c, ok
}

// canReplayUpstream reports whether the outputs of l.From reach only the role of the dead letter. Any other role would get
// them twice. A sink is excluded, because what it rejects is usually fixed in its table or service.
func canReplayUpstream(p topology.Pipeline, l dead.Letter) bool {
	feedsRole := false
	for _, e := range p.Graph.Out(l.From) {
		switch {
		case e.Port == stream.PortDead || e.Port == stream.PortErr:
		case e.Port != "" || e.To != l.Role:
			return false
		default:
			feedsRole = true
		}
	}
	from, _ := p.Role(l.From)
	failed, _ := p.Role(l.Role)
	return feedsRole && l.Port == "" && from.Assembly == "" && failed.Assembly == "" && !failed.Kind.IsDestination()
}

// entryRole returns the role at which a dead letter is replayed.
func (ls *Letters) entryRole(locked lockedLetter) roleconfig.Key {
	l, c, err := ls.Store.Get(locked.id) // The replay will report any error.
	p, _ := ls.State().Pipeline(locked.role.Pipeline)
	if _, ok := upstreamInput(l, c); err != nil || !ok || !canReplayUpstream(p.Pipeline, l) {
		return locked.role
	}
	return roleconfig.Key{Pipeline: p.Name, Role: l.From}
}
