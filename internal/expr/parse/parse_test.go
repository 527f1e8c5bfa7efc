package parse

import (
	"bytes"
	"context"
	"encoding/json"
	"math/rand/v2"
	"strings"
	"testing"
	"time"
	"unicode/utf8"
)

// These are fragments of input lines and, with the suffix JSON, of the expected objects.
const (
	accessPrefix      = `::1 - - [01/Oct/2026:12:00:00 +0000] `
	accessPrefixJSON  = `{"ip":"::1","remote_user":null,"time":"2026-10-01T12:00:00Z",`
	getRequest        = accessPrefix + `"GET / HTTP/1.1" `
	getRequestJSON    = accessPrefixJSON + `"method":"GET","url":"/","protocol":"HTTP/1.1",`
	nonHTTPJSON       = accessPrefixJSON + `"method":null,"url":null,"protocol":null,`
	commonTailJSON    = `"status":400,"bytes":0,"referer":null,"agent":null}`
	syslogFileJSON    = `{"facility":null,"severity":null,"time":"2026-07-01T12:00:00+02:00",`
	untaggedJSON      = `"host":"h","app":null,"pid":null,"msgid":null,"data":null,"message":`
	typicalAccessLine = `10.0.169.162 - - [01/Oct/2026:12:00:00 +0000] "GET /api/v1/items/137 HTTP/1.1" 500 8271 "-" "Mozilla/5.0 (X11; Linux x86_64) Firefox/131.0"`
)

// parseCases lists, for each Spec, pairs of a line and its expected result. A result that does not start with a
// brace is a substring of the expected error.
var parseCases = []struct {
	spec  Spec
	lines [][2]string
}{
	{Spec{Format: "syslog", Zone: "CET"}, [][2]string{
		{`Jul  1 2026 12:00:00 su: x`, syslogFileJSON + `"host":null,"app":"su","pid":null,"msgid":null,"data":null,"message":"x"}`},
	}},
	{Spec{Format: "syslog", Zone: "Europe/Berlin", Numbers: []string{"pid"}}, [][2]string{
		{`<165>1 2026-10-11T22:14:15.003Z h a 77 ID47 [x@1 ip="1" s="\"\]\n" ip="2"][y] ` + "\ufeffhi",
			`{"facility":"local4","severity":"notice","time":"2026-10-11T22:14:15.003Z","host":"h","app":"a","pid":77,"msgid":"ID47",` +
				`"data":{"x@1":{"ip":["1","2"],"s":"\"]\\n"},"y":{}},"message":"hi"}`},
		{`<0>1 - - - - - -`, `{"facility":"kern","severity":"emerg","time":null,"host":null,"app":null,"pid":null,"msgid":null,"data":null,"message":""}`},
		{`Jul  1 2026 12:00:00 h postfix/smtpd[7]: a: b`, syslogFileJSON + `"host":"h","app":"postfix/smtpd","pid":7,"msgid":null,"data":null,"message":"a: b"}`},
		{`2026-07-01T12:00:00+0200 su: [1] x`, syslogFileJSON + `"host":null,"app":"su","pid":null,"msgid":null,"data":null,"message":"[1] x"}`},
		{`2026-07-01 12:00:00 h -- MARK --`, syslogFileJSON + `"host":"h","app":null,"pid":null,"msgid":null,"data":null,"message":"-- MARK --"}`},
		{`Jul  1 12:00:00 2026 h a: m`, syslogFileJSON + `"host":"h","app":"a","pid":null,"msgid":null,"data":null,"message":"m"}`},
		{`Jul  1 12:00:00 CEST 2026: a: m`, syslogFileJSON + `"host":null,"app":"a","pid":null,"msgid":null,"data":null,"message":"m"}`},
		{`Feb 29 12:00:00.5 2020 h m`, `{"facility":null,"severity":null,"time":"2020-02-29T12:00:00.5+01:00",` + untaggedJSON + `"m"}`},
		{`Feb 29 12:00:00 2019 h m`, "expected a time"},
		{`2026-07-01 12:00:00 h 2019 m`, syslogFileJSON + untaggedJSON + `"2019 m"}`},
		{`Jul  1 2026 12:00:00 h {"a": 1}`, syslogFileJSON + untaggedJSON + `"{\"a\": 1}"}`},
		{`Jul  1 2026 12:00:00 h {"a":[1]}`, syslogFileJSON + untaggedJSON + `"{\"a\":[1]}"}`},
		{`Jul  1 2026 12:00:00 h a:[1]`, syslogFileJSON + untaggedJSON + `"a:[1]"}`},
		{`Jul  1 2026 12:00:00 h a[7]:{"b":1}`, syslogFileJSON + `"host":"h","app":"a","pid":7,"msgid":null,"data":null,"message":"{\"b\":1}"}`},
		{`Jul  1 2026 12:00:00 {"a":1}`, syslogFileJSON + `"host":null,"app":null,"pid":null,"msgid":null,"data":null,"message":"{\"a\":1}"}`},
		{`Jul  1 2026 12:00:00 [1, 2]`, syslogFileJSON + `"host":null,"app":null,"pid":null,"msgid":null,"data":null,"message":"[1, 2]"}`},
		{`<192>Jul  1 12:00:00 h a: m`, "expected a priority"},
		{`Jul 32 12:00:00 h a: m`, "expected a time"},
		{`<1>1 - h a`, "ends before structured data"},
		{`<1>1 - - - - - [x a="1`, `expected name="value"`},
	}},
	{Spec{Format: "json"}, [][2]string{{` {"a": [1.0, "é"]} `, `{"a":[1.0,"é"]}`}, {"{\"a\":\"\xff\"}", "not UTF-8"}, {`{}`, `{}`}, {`[1]`, "not a JSON object"}, {``, "not JSON"}}},
	{Spec{Format: "combined"}, [][2]string{
		{`1.2.3.4 id frank [10/Dec/2000:13:55:36 -0730] "POST /a?b=c HTTP/2.0" 200 2326 "http://x/" "curl/8 (é)"` + "\r\n",
			`{"ip":"1.2.3.4","ident":"id","remote_user":"frank","time":"2000-12-10T13:55:36-07:30","method":"POST","url":"/a?b=c",` +
				`"protocol":"HTTP/2.0","status":200,"bytes":2326,"referer":"http://x/","agent":"curl/8 (é)"}`},
		{`::1 - a [b] \"c [01/Jan/2026:12:00:00 +0000] "-" 400 0`,
			`{"ip":"::1","remote_user":"a [b] \"c","time":"2026-01-01T12:00:00Z","method":null,"url":null,"protocol":null,` + commonTailJSON},
		{"\ufeff" + getRequest + `400 -`, getRequestJSON + commonTailJSON},
		{getRequest + `000 0 "" "-" "1.1.1.1" 0.2`, getRequestJSON + `"status":0,"bytes":0,"referer":"","agent":null,"rest":"\"1.1.1.1\" 0.2"}`},
		{getRequest + `- 5 17`, getRequestJSON + `"status":null,"bytes":5,"referer":null,"agent":null,"rest":"17"}`},
		{getRequest + `200 1 "a\"b\\" "\x22\xC3\xa9\t\q"`, getRequestJSON + `"status":200,"bytes":1,"referer":"a\"b\\","agent":"\"é\t\\q"}`},
		{getRequest + `200 1 "-" "\x16\xff\t"`, getRequestJSON + `"status":200,"bytes":1,"referer":null,"agent":"\\x16\\xff\t"}`},
		{accessPrefix + `"GET /a b\" HTTP/1.0" 400 0`, accessPrefixJSON + `"method":"GET","url":"/a b\"","protocol":"HTTP/1.0",` + commonTailJSON},
		{accessPrefix + `"GET /" 400 0`, accessPrefixJSON + `"method":"GET","url":"/","protocol":null,` + commonTailJSON},
		{accessPrefix + `"\x16\x03" 400 0`, nonHTTPJSON + `"request":"\u0016\u0003",` + commonTailJSON},
		{accessPrefix + `"OPTIONS / RTSP/1.0" 400 0`, nonHTTPJSON + `"request":"OPTIONS / RTSP/1.0",` + commonTailJSON},
		{accessPrefix + `"" 400 0`, nonHTTPJSON + `"request":"",` + commonTailJSON},
		{strings.Replace(getRequest, "- [", "  [", 1) + "400 0", strings.Replace(getRequestJSON, "null", `" "`, 1) + commonTailJSON},
		{strings.Replace(getRequest, "- [", " [", 1) + "400 0", strings.Replace(getRequestJSON, "null", `""`, 1) + commonTailJSON},
		{"", "it ends before ADDRESS"},
		{"example.org:80 " + getRequest + "200 1", "expected ADDRESS"},
		{strings.Replace(getRequest, "Oct", "Okt", 1) + "200 1", "expected a time"},
		{strings.Replace(getRequest, "2026", "202:", 1) + "200 1", "expected a time"},
		{accessPrefix + `"GET / HT`, "expected a request in quotes"},
		{getRequest + `2x0 1`, `expected a status at "2x0 1"`},
		{getRequest + `200`, "it ends before a number of bytes"},
		{getRequest + `200 -1`, "expected a number of bytes"},
		{getRequest + `200 1 "-" "Mozi`, "expected the agent in quotes"},
		{getRequest + `200 1 "-" "a"b"`, "expected the agent in quotes"},
	}},
	{Spec{Format: "combined", Numbers: []string{"status", "rest"}}, [][2]string{
		{getRequest + `200 1 "-" "-" 0.250`, getRequestJSON + `"status":200,"bytes":1,"referer":null,"agent":null,"rest":0.250}`},
	}},
	{Spec{Format: "logfmt", Numbers: []string{"n"}}, [][2]string{
		{` a=1  msg="x \"y\"\n\u00e9\ud83d\ude00\ud83d" ok e= n=07 u=/?a="b"`, `{"a":"1","msg":"x \"y\"\né😀�","ok":true,"e":"","n":7,"u":"/?a=\"b\""}`},
		{`n=x b=2 n="3"`, `{"n":3,"b":"2"}`},
		{`n=3ms`, `the field n is "3ms", which is not a number`},
		{`just some words`, "no key=value"},
		{`a="b`, "no closing quote"},
		{`a="b"c`, "continues after"},
		{`"user id"=7 ""="" "a=\"b"=c`, `{"user id":"7","":"","a=\"b":"c"}`},
		{`a=1 =2`, `expected a key at "=2"`},
		{`{"a":"b=c"}`, "expected a key"},
		{strings.Repeat("a=1 ", maxPairs+1), "more than 1000 keys"},
	}},
	{Spec{Regex: `(?P<a>\w+)(?: (?P<n>\d+))?(?::(?P<b>.*)|;(?P<b>.))$`, Numbers: []string{"n"}}, [][2]string{
		{"> x 01:é\x00\r", `{"a":"x","n":1,"b":"é\u0000"}`},
		{"> x 01:\xff", "not UTF-8"},
		{"x;y", `{"a":"x","n":null,"b":"y"}`},
		{"x", "does not match"},
	}},
	{Spec{Fields: []string{`a"`, "b"}}, [][2]string{
		{" x \t y ", `{"a\"":"x","b":"y"}`},
		{"x", "expected 2 fields separated by blanks, but the line has 1"},
		{"x y z", "the line has 3"},
		{"", "the line has 0"},
	}},
	{Spec{Fields: []string{"a", "n"}, Sep: "||", Numbers: []string{"n"}}, [][2]string{
		{"||", `{"a":"","n":null}`}, {"x y||+1", `{"a":"x y","n":1}`}, {"||.5", `{"a":"","n":0.5}`}, {"|| -00.50E+03", `{"a":"","n":-0.50E+03}`},
		{"||5.", `{"a":"","n":5}`}, {"||123456789012345678901234567890", `{"a":"","n":123456789012345678901234567890}`},
		{"||-", "not a number"}, {"||.", "not a number"}, {"||1e", "not a number"}, {"||0x1", "not a number"}, {"||NaN", "not a number"},
		{"a||b||1", `separated by "||", but the line has 3`},
	}},
}

func mustCompile(t testing.TB, s Spec) *Parser {
	t.Helper()
	p, err := Compile(s)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestAppendParsesEachFormat(t *testing.T) {
	for _, e := range parseCases {
		p := mustCompile(t, e.spec)
		for _, c := range e.lines {
			got, err := p.Append(context.Background(), []byte("before"), []byte(c[0]))
			if c[1][0] == '{' {
				if err != nil || string(got) != "before"+c[1] {
					t.Errorf("%q:\n got %s, %v\nwant before%s", c[0], got, err, c[1])
				}
			} else if err == nil || !strings.Contains(err.Error(), c[1]) || string(got) != "before" {
				t.Errorf("%q: got %s, %v; want the error %s", c[0], got, err, c[1])
			}
		}
	}
}

func TestAppendTimeConvertsEachMonth(t *testing.T) {
	for month := time.January; month <= time.December; month++ {
		timestamp := time.Date(2026, month, 28, 13, 45, 59, 0, time.FixedZone("", 5*3600+1800))
		got, _ := appendTime(nil, (*[accessTimeLen]byte)(timestamp.AppendFormat(nil, "02/Jan/2006:15:04:05 -0700")))
		if want := timestamp.Format(`"` + time.RFC3339 + `"`); string(got) != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestCompileRejectsInvalidSpecs(t *testing.T) {
	for want, s := range map[string]Spec{
		"specify how":                {},
		`no format "xml"`:            {Format: "xml"},
		"unknown time zone":          {Format: "syslog", Zone: "Local"},
		"zone is valid only with":    {Format: "logfmt", Zone: "UTC"},
		"only one of":                {Format: "logfmt", Regex: "a"},
		"sep needs fields":           {Format: "logfmt", Sep: ","},
		"no named group":             {Regex: `(\d+)`},
		"missing closing )":          {Regex: `(?P<a>`},
		`"a" twice`:                  {Fields: []string{"a", "a"}},
		"field 2 has no name":        {Fields: []string{"a", ""}},
		"newline":                    {Fields: []string{"a"}, Sep: "\n"},
		"not one of the fields a, b": {Fields: []string{"a", "b"}, Numbers: []string{"c"}},
		`numbers lists "size"`:       {Format: "combined", Numbers: []string{"size"}},
		"never a number":             {Format: "combined", Numbers: []string{"time"}},
	} {
		if _, err := Compile(s); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %s", s, err, want)
		}
	}
}

func TestCorruptLinesYieldValidJSONOrError(t *testing.T) {
	const alphabet = "\"\\ \t-=[]0.exu|\x00\x1f\x7f\x80\xc3\xff"
	random := rand.New(rand.NewPCG(1, 2))
	for _, e := range parseCases {
		p, passed := mustCompile(t, e.spec), 0
		for range 20_000 {
			line := []byte(e.lines[random.IntN(len(e.lines))][0] + " ")
			for range 1 + random.IntN(3) {
				line[random.IntN(len(line))] = alphabet[random.IntN(len(alphabet))]
			}
			line = line[:len(line)-random.IntN(1+random.IntN(len(line)))]
			if got, err := p.Append(context.Background(), nil, line); err == nil {
				if passed++; !json.Valid(got) || !utf8.Valid(got) {
					t.Fatalf("%q gives %q", line, got)
				}
			}
		}
		if passed == 0 {
			t.Errorf("%+v: no line passed, so nothing was checked", e.spec)
		}
	}
}

func FuzzAppendEvent(f *testing.F) {
	var parsers []*Parser
	for _, e := range parseCases {
		parsers = append(parsers, mustCompile(f, e.spec))
		for _, line := range e.lines {
			f.Add([]byte(line[0]))
		}
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		for _, p := range parsers {
			if got, err := p.AppendEvent(t.Context(), nil, text); err == nil && (!json.Valid(got) || !utf8.Valid(got) || bytes.Contains(got, []byte("\n"))) {
				t.Fatalf("%q gives %q", text, got)
			}
		}
	})
}

func TestFastPathAgreesWithGeneralParser(t *testing.T) {
	const alphabet = "\"\\ \t-+[]09/:aH\x1f\x7f\x80"
	fast, general := mustCompile(t, Spec{Format: "combined"}), mustCompile(t, Spec{Format: "combined"})
	general.format.(*combinedFormat).useFastPath = false
	lines := []string{typicalAccessLine, getRequest + `200 0 "r" "-" x`, `a - u [31/May/1999:23:59:59 -0130] "A /b HTTP/2.0" 404 - "" ""`, getRequest + "200 12"}
	for _, line := range lines {
		if out, _ := fast.format.(*combinedFormat).appendFast(nil, []byte(line)); out == nil {
			t.Errorf("%s is not usual", line)
		}
		for i := range len(line) {
			for _, c := range append(strings.Split(alphabet, ""), "") {
				for _, changed := range []string{line[:i] + c + line[i+1:], line[:i] + c + line[i:], line[:i] + c} {
					got, _ := fast.Append(context.Background(), nil, []byte(changed))
					if want, err := general.Append(context.Background(), nil, []byte(changed)); string(got) != string(want) {
						t.Fatalf("%q:\n got %s\nwant %s, %v", changed, got, want, err)
					}
				}
			}
		}
	}
}

func BenchmarkAppend(b *testing.B) {
	for name, c := range map[string]struct {
		spec Spec
		line string
	}{
		"combined": {Spec{Format: "combined"}, typicalAccessLine},
		"logfmt":   {Spec{Format: "logfmt", Numbers: []string{"status"}}, `at=info method=GET path=/api/v1/items/137 status=200 msg="it works"`},
		"fields":   {Spec{Fields: []string{"a", "b", "c"}, Numbers: []string{"c"}}, "GET /api/v1/items/137 8271"},
		"regex":    {Spec{Regex: `^(?P<ip>\S+) [^"]*"\S+ (?P<url>\S+)`}, typicalAccessLine},
	} {
		b.Run(name, func(b *testing.B) {
			p, line, dst := mustCompile(b, c.spec), []byte(c.line), make([]byte, 0, 1024)
			b.SetBytes(int64(len(line)))
			b.ReportAllocs()
			for b.Loop() {
				if _, err := p.Append(context.Background(), dst, line); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func TestContextCancelsLongRegexSearch(t *testing.T) {
	p, _ := Compile(Spec{Regex: `(?P<a>a{900})b`})
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := p.Append(ctx, nil, []byte(strings.Repeat("a", 30_000))); err != context.Canceled {
		t.Error(err)
	}
}
