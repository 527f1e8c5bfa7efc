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
	"weir/internal/expr/urltemplate"
	"weir/internal/plan"
	"weir/internal/record/docbuffer"
	"weir/internal/step"
	"weir/internal/worker"
	"weir/internal/worker/callfilter"
	"weir/internal/worker/endpoint"
	"weir/internal/worker/filedoc"
	"weir/internal/worker/workerconfig"
	"weir/node"
	"weir/stream"
	"weir/topology"
)

// BuildMockRole builds a role for a pipeline's test case. It replaces what the role calls, which is an HTTP endpoint, a
// program or a Go function, with a mock that replies or fails as spec prescribes. Everything that weir does around the
// call stays real, such as merging the reply into a JSON record, ordering, the filters "body" and "accept", and
// substituting record fields into a URL. The ${NAME} variables in the role's settings need not be set.
func BuildMockRole(p *plan.Plan, name string, spec Mock, env assemble.Env) (node.Role, error) {
	f := p.File()
	r, reply := f.Roles[name], spec.Reply
	// An endpoint, or a program with `mode: frame`, gets an entire record as one request. Other programs reply to each line.
	// A program with `mode: line` must print one line for each line that it reads, so even its empty reply is a line.
	repliesPerRecord := r.HTTP != nil || r.Mode == topology.KindFrame && r.Function == nil
	m := mockHandler{reply: []byte(reply), repliesPerLine: !repliesPerRecord, emitsEmptyReply: r.Mode == topology.KindLine}
	m.maxRecordBytes = cmp.Or(f.Pipeline.RecordMax, stream.RecordBytesMax)
	// spec.Fail is the number of calls that fail for each record before the mock returns its reply.
	m.failures = &failureInjector{err: mockError(r, spec), numFailures: spec.Fail, calls: make(map[stream.ID]int)}
	var bodyErr, acceptErr error
	m.body, bodyErr = callfilter.CompileBody(r.Body)
	m.accept, acceptErr = callfilter.CompileAccept(r.Accept, nil)
	if err := cmp.Or(bodyErr, acceptErr); err != nil {
		return node.Role{}, err
	}
	if r.HTTP != nil {
		m.flattensJSON = true
		m.url = mockURLTemplate(string(r.HTTP.URL))
		m.repliesPerLine = m.url != nil // A URL that uses fields is built, and called, for each line.
	}
	// A role that batches its requests or caches its responses (`remember`) gets one reply for each line.
	if r.Batch != nil || r.Remember != nil {
		m.repliesPerLine = true
		r.Batch = nil // The mock gets the lines directly, without batching.
	}
	m.emitsFile = r.OutputFiles
	replaced := workerconfig.Config{Function: r.Function, InputPath: r.InputPath, Document: r.Document}
	if p.GetsSlices(name) {
		replaced.Slices = new(workerconfig.Slices)
	}
	inputs := mockInputs{files: filedoc.New(replaced), takesBuffers: replaced.TakesBuffers()}
	inputs.consumesFileRefs = r.InputPath || inputs.files.LoadsFileRefs() || r.Mode == topology.KindEach && r.Document == nil && r.Remember == nil
	m.passesBuffers = replaced.PassesBuffers() && (r.Body == "" || callfilter.PickedFields(r.Body) != nil || callfilter.SingleField(r.Body) != "")
	r.HTTP = nil
	r.Exec, r.Function = nil, nil
	env.WithoutProject = true
	if r.Mode == topology.KindWhole {
		// A whole-input role must run a program, so its mock is a shell command that prints the reply.
		r.Sh = `cat >/dev/null; printf %s "$MOCK_REPLY"`
		r.Env = map[string]configkey.Secret{"MOCK_REPLY": configkey.Secret(reply)}
	} else {
		// Turn the role into one that calls a Go function, and register the mock as that function under the role's name.
		r.Sh = ""
		r.Mode = ""
		r.Step = &step.Settings{Go: name}
		env.Funcs = node.Funcs{name: worker.Func(r.Document, name, m.handle)}
	}
	role, err := assemble.BuildRole(p.WithRole(name, r), name, env)
	if p.GetsSlices(name) {
		role.Handler = linesMock{role.Handler}
	}
	if role.Handler != nil {
		inputs.handler, role.Handler = role.Handler, &inputs
	}
	return role, err
}

// mockInputs makes a mock take exactly the records that the real role takes, and in the same form.
type mockInputs struct {
	handler                        stream.Handler
	files                          *filedoc.Converter
	consumesFileRefs, takesBuffers bool
}

func (m *mockInputs) Handle(ctx context.Context, b *stream.Batch) error {
	return m.files.Handle(ctx, b, m.handler.Handle)
}

// ConsumesFileRefs implements fileref.Consumer.
func (m *mockInputs) ConsumesFileRefs() bool { return m.consumesFileRefs }

// TakesBuffers implements docbuffer.Consumer.
func (m *mockInputs) TakesBuffers() bool { return m.takesBuffers }

// unsetVariable matches the ${NAME} placeholder that a variable without a value leaves in a URL.
var unsetVariable = regexp.MustCompile(`\$\{\w+\}`)

// mockURLTemplate returns a template that needs the same record fields as the given endpoint URL, or nil if that URL
// needs none.
func mockURLTemplate(url string) *urltemplate.Template {
	// The URL starts with an unset variable, which would have supplied the scheme and the host.
	if strings.HasPrefix(url, "${") {
		url = "http://mock/" + url
	}
	t, err := urltemplate.Parse(unsetVariable.ReplaceAllString(url, "1")) // A digit is valid in every part of a URL.
	if err != nil || !t.HasFields() {
		return nil
	}
	return t
}

// mockHandler handles the records of a mocked role. It responds to every request with the same reply.
type mockHandler struct {
	reply           []byte
	maxRecordBytes  int                   // the replies to one block are split into records of at most this size
	repliesPerLine  bool                  // each line of a block is a request, instead of the entire block
	emitsEmptyReply bool                  // an empty reply produces an empty line, instead of no output
	emitsFile       bool                  // the role has `output: files`, so the reply is one file
	url             *urltemplate.Template // nil unless the endpoint's URL uses record fields
	failures        *failureInjector

	body          *callfilter.Body   // nil if the role has no key body
	accept        *callfilter.Accept // nil if the role has no key accept
	passesBuffers bool               // the request may have bytes and arrays, because a function gets it, and no filter computes it
	flattensJSON  bool               // an indented reply becomes one line, as that of an endpoint does
}

// needsText reports whether the request may depend on a top-level field.
func (m mockHandler) needsText(field string) bool { return m.body == nil || m.body.MayRead(field) }

// handle emits the reply once for each request in r. Requests for which the URL cannot be built become dead letters.
func (m mockHandler) handle(ctx context.Context, r stream.Record, em stream.Emitter) error {
	if r.Buffers != nil && !m.passesBuffers {
		text, err := docbuffer.AppendTextOfFields(nil, r.Body, r.Buffers, m.needsText)
		if err != nil {
			return stream.Poison(err)
		}
		r.Body = text
	}
	if m.body != nil {
		if _, err := m.body.Build(ctx, r.Body); err != nil {
			return err
		}
	}
	if err := m.failures.nextError(r.ID); err != nil {
		return err
	}
	if m.accept != nil {
		if err := m.accept.Check(ctx, m.reply); err != nil {
			return err
		}
	}
	r.Header = replyHeader(r.Header, m.emitsFile)
	newline := []byte{'\n'}
	reply := m.reply
	requests := [][]byte{r.Body}
	if !r.IsFile() {
		reply = bytes.TrimSuffix(reply, newline)
		if m.flattensJSON {
			reply = endpoint.FlattenJSON(reply, true) // true: the reply is to one line
		}
		if m.repliesPerLine && !r.IsDocument() {
			requests = bytes.Split(r.Body, newline)
		}
	}
	var replies, failed [][]byte
	var lastErr error
	for _, request := range requests {
		if m.url != nil {
			if fieldpath.IsBlank(request) {
				continue
			}
			if _, err := m.url.Expand(fieldpath.TrimLine(request)); err != nil {
				failed = append(failed, request)
				lastErr = err
				continue
			}
		}
		replies = append(replies, reply)
	}
	if len(replies) > 0 && (len(m.reply) > 0 || m.emitsEmptyReply || r.IsFile()) {
		for chunk := range slices.Chunk(replies, max(1, m.maxRecordBytes/(len(reply)+1))) {
			if err := em.Emit(ctx, stream.Out{Body: bytes.Join(chunk, newline), Key: r.Key, Header: r.Header}); err != nil {
				return err
			}
		}
	}
	switch len(failed) {
	case 0:
		return nil
	case len(requests):
		return stream.Poison(lastErr)
	}
	// Only the failed lines become a dead letter. The last argument would list their line numbers, which the mock omits.
	return stream.PoisonLines(lastErr, bytes.Join(failed, newline), "")
}
