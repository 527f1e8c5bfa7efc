package dryrun

import (
	"context"

	"weir/internal/base/jsonl"
	"weir/internal/pipefile"
	"weir/internal/worker/callfilter"
	"weir/stream"
	"weir/stream/datapath"
)

// A requestPreview shows what the key body of an endpoint makes of the role's input. It applies the filter itself,
// because a role with side effects is not called, and because the real requests may have credentials.
type requestPreview struct {
	linePreview
	body *callfilter.Body
}

// newRequestPreview returns nil for a role without body, and for a merge, whose input no single edge carries.
func newRequestPreview(f *pipefile.File, role string, limit int) *requestPreview {
	if r := f.Roles[role]; r.Body == "" || r.Merge != nil {
		return nil
	}
	body, err := callfilter.CompileBody(f.BodyWithoutCredentials(role))
	if err != nil || body == nil { // Building the role reports a bad filter.
		return nil
	}
	return &requestPreview{linePreview{limit: limit}, body}
}

// addInput adds the request for each document of a record.
func (p *requestPreview) addInput(ctx context.Context, input datapath.Peeked) {
	documents, isJSON := jsonl.Values(input.Body)
	if !isJSON {
		documents = [][]byte{input.Body} // The filter's error says what is wrong.
	}
	for _, document := range documents {
		request, err := p.body.Build(ctx, document)
		if err != nil {
			request = []byte("(no request: " + err.Error() + ")")
		}
		p.add(input.ID.Seq, stream.Out{Body: request}, "")
	}
}
