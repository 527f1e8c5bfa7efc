package plan

import (
	"fmt"

	"weir/internal/connector"
	"weir/internal/connector/kinds"
)

// Stays says what --from-start cannot take back: a sentence for each sink that keeps its output elsewhere than in files of lines.
func (p *Plan) Stays() (sentences []string) {
	const twice = "so it gets the same lines again"
	for _, name := range p.Roles() {
		var stays string
		switch r := p.of(name); {
		case r.kind != KindSink, r.sink.File != "", r.sink.Stdout, r.sink.Results, r.Sink.Discard:
			continue
		case r.sink.Upserts:
			stays = fmt.Sprintf("the rows in %s: this run replaces those with the same key, and no others", kinds.PlaceOf(r.Sink))
		case r.sink.Stores == connector.StoresRows:
			stays = fmt.Sprintf("the rows in %s, %s", kinds.PlaceOf(r.Sink), twice)
		case r.sink.Topic != "":
			stays = fmt.Sprintf("the records in topic %s, %s", r.sink.Topic, twice)
		case r.sink.RecordName != "":
			stays = fmt.Sprintf("the files in %s: this run replaces those with the same name, and no others", r.sink.Shown)
		case r.sink.Objects != "":
			stays = fmt.Sprintf("the objects at %s, %s", r.sink.Objects, twice)
		default:
			stays = fmt.Sprintf("what it has sent to %s, %s", kinds.PlaceOf(r.Sink), twice)
		}
		sentences = append(sentences, "role "+name+" cannot take back "+stays)
	}
	return sentences
}
