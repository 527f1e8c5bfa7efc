package testcases

import (
	"bytes"
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"

	"weir/internal/assemble"
	"weir/internal/base/fieldpath"
	"weir/internal/configkey"
	"weir/internal/plan"
	"weir/internal/step"
	"weir/internal/urltemplate"
	"weir/node"
	"weir/node/worker"
	"weir/stream"
	"weir/topology"
)

// BuildMockRole is assemble.BuildRole for an endpoint, a program or Go code that fails or replies as a case says. What weir does around such a role
// stays real: documents, order, and the fields of a URL. The role's variables need no values.
func BuildMockRole(p *plan.Plan, name string, as Mock, env assemble.Env) (node.Role, error) {
	f := p.File()
	r, reply := f.Roles[name], as.Reply
	m := mock{reply: []byte(reply), byLine: r.HTTP == nil && r.Mode != topology.KindFrame, answersAll: r.Mode == topology.KindLine}
	m.recordMax = cmp.Or(f.Pipeline.RecordMax, stream.RecordBytesMax)
	m.failures = &failures{err: failureOf(r, as), first: as.Fail, calls: make(map[stream.ID]int)}
	if r.HTTP != nil {
		m.url = fieldsOf(string(r.HTTP.URL))
		m.byLine = m.url != nil
	}
	if r.Batch != nil || r.Remember != nil {
		m.byLine = true
		r.Batch = nil
	}
	r.HTTP = nil
	r.Exec = nil
	if r.Mode == topology.KindWhole {
		r.Sh = `cat >/dev/null; printf %s "$MOCK_REPLY"`
		r.Env = map[string]configkey.Secret{"MOCK_REPLY": configkey.Secret(reply)}
	} else {
		r.Sh = ""
		r.Mode = ""
		r.Step = &step.Settings{Go: name}
		env.Funcs = node.Funcs{name: worker.Func(r.Document, name, m.handle)}
	}
	return assemble.BuildRole(p.WithRole(name, r), name, env)
}

// unsetVariable matches what stays in a URL of a variable without a value.
var unsetVariable = regexp.MustCompile(`\$\{\w+\}`)

// fieldsOf returns a URL that needs the same fields of a record as an endpoint's, or nil if that needs none.
func fieldsOf(url string) *urltemplate.Template {
	if strings.HasPrefix(url, "${") {
		url = "http://mock/" + url
	}
	t, err := urltemplate.Parse(unsetVariable.ReplaceAllString(url, "1")) // A digit may stand in any part.
	if err != nil || !t.HasFields() {
		return nil
	}
	return t
}

type mock struct {
	reply      []byte
	recordMax  int                   // The replies to a block are cut into records of at most so many bytes.
	byLine     bool                  // Each line of a block gets the reply, and not the block as a whole.
	answersAll bool                  // An empty reply is an empty line.
	url        *urltemplate.Template // may be nil
	failures   *failures
}

func (m mock) handle(ctx context.Context, r stream.Record, em stream.Emitter) error {
	if err := m.failures.next(r.ID); err != nil {
		return err
	}
	newline := []byte{'\n'}
	reply := m.reply
	requests := [][]byte{r.Body}
	if !r.IsFile() {
		reply = bytes.TrimSuffix(reply, newline)
		if m.byLine {
			requests = bytes.Split(r.Body, newline)
		}
	}
	var replies, failed [][]byte
	var why error
	for _, request := range requests {
		if m.url != nil {
			if fieldpath.IsBlank(request) {
				continue
			}
			if _, err := m.url.Expand(fieldpath.TrimLine(request)); err != nil {
				failed = append(failed, request)
				why = err
				continue
			}
		}
		replies = append(replies, reply)
	}
	if len(replies) > 0 && (len(m.reply) > 0 || m.answersAll || r.IsFile()) {
		for some := range slices.Chunk(replies, max(1, m.recordMax/(len(reply)+1))) {
			if err := em.Emit(ctx, stream.Out{Body: bytes.Join(some, newline), Key: r.Key, Header: r.Header}); err != nil {
				return err
			}
		}
	}
	switch len(failed) {
	case 0:
		return nil
	case len(requests):
		return stream.Poison(why)
	}
	return stream.PoisonLines(why, bytes.Join(failed, newline), "")
}
