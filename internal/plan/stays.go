package plan

import (
	"fmt"
	"slices"
	"strings"

	"weir/internal/base/glob"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/pipefile"
)

// IrreversibleOutputs says what --from-start cannot take back: a sentence for each sink that keeps its output elsewhere than in files of lines.
func (p *Plan) IrreversibleOutputs() (sentences []string) {
	const twice = "so it gets the same lines again"
	for _, name := range p.Roles() {
		var stays string
		switch r := p.of(name); {
		case r.kind != KindSink, r.sink.File != "", r.sink.Stdout, r.sink.Results, r.Sink.Discard:
			continue
		case r.sink.Upserts:
			stays = fmt.Sprintf("the rows in %s: this run replaces those with the same key, and no others", kinds.DescribeDestination(r.Sink))
		case r.sink.Stores == connector.StoresRows:
			stays = fmt.Sprintf("the rows in %s, %s", kinds.DescribeDestination(r.Sink), twice)
		case r.sink.Topic != "":
			stays = fmt.Sprintf("the records in topic %s, %s", r.sink.Topic, twice)
		case r.sink.RecordName != "" && r.sink.Objects != "":
			stays = fmt.Sprintf("the objects at %s: this run replaces those with the same key, and no others", r.sink.Objects)
		case r.sink.RecordName != "":
			stays = fmt.Sprintf("the files in %s: this run replaces those with the same name, and no others", r.sink.Shown)
		case r.sink.Objects != "":
			stays = fmt.Sprintf("the objects at %s, %s", r.sink.Objects, twice)
		default:
			stays = fmt.Sprintf("what it has sent to %s, %s", kinds.DescribeDestination(r.Sink), twice)
		}
		sentences = append(sentences, "role "+name+" cannot take back "+stays)
	}
	return sentences
}

// fleeting reports whether a sink has lines that no tap gives again. Stdin and a program are taken to give all again, unless the sink
// collects the lines of many runs.
func (p *Plan) fleeting(sink string) bool {
	s := p.of(sink)
	collects := s.kind == KindSink && (s.Sink.Append || s.sink.Rotates)
	for name := range p.Upstream(sink) {
		if r := p.of(name); r.kind == KindTap && (r.tap.Jobs != nil || r.tap.SkipsOld || !r.tap.Resumes && (r.tap.Endless || collects)) {
			return true
		}
	}
	return false
}

// RetainsDeadLetters reports whether --from-start leaves the dead letters, since some may be the only copy of their lines.
func (p *Plan) RetainsDeadLetters() bool { return slices.ContainsFunc(p.names, p.fleeting) }

// DeadLetterNotice says what --from-start has done with so many dead letters.
func (p *Plan) DeadLetterNotice(count int) string {
	if p.RetainsDeadLetters() {
		return "the dead letters of earlier runs stay, since a tap cannot give its lines again: drop those whose lines do come again"
	}
	return fmt.Sprintf("the dead letters of earlier runs are dropped, %d in all, since their lines are read again", count)
}

// MultiFileSnapshotSinks returns the sinks whose several files or objects are meant to hold just one run over all input, if that run has no positions.
func (p *Plan) MultiFileSnapshotSinks() []string {
	return slices.DeleteFunc(p.Roles(), func(name string) bool {
		r := p.of(name)
		byRecord := r.sink.Directory != "" || r.sink.Objects != "" && !r.sink.Rotates
		several := byRecord || r.sink.Objects != "" || r.sink.File != "" && (r.sink.Shown != r.sink.File || strings.Contains(r.sink.File, "{node}"))
		feed := p.feedOf(name)
		collects := (r.sink.Rotates || byRecord) && !feed.Restarts // Each run may bring other lines, as stdin does.
		return !several || r.Sink.Append || feed.Continues || collects
	})
}

// ReadsFile reports whether a tap names a local file, or has a pattern that matches it.
func (p *Plan) ReadsFile(path string) bool {
	return slices.ContainsFunc(p.names, func(name string) bool {
		t := p.of(name).tap
		return t.File == path || slices.ContainsFunc(pipefile.ExpandBraces(t.Globs), func(word string) bool { return glob.Match(word, path) })
	})
}
