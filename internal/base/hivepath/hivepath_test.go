package hivepath

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestAddColumns(t *testing.T) {
	for _, c := range [][3]string{
		{"s3://b/year=2025/month=03/f", `{"a":1}`, `{"a":1,"year":2025,"month":3}`},
		{"zip=007/n=-1/big=99999999999999999999/f", `{ }`, `{ "zip":"007","n":-1,"big":"99999999999999999999"}`},
		{"a=/b=" + nullDirValue + "/c=x%2Fy%22/d=5%/f", `{}`, `{"a":"","b":null,"c":"x/y\"","d":"5%"}`},
		{"a=1/a=2/=3/b=4.json", `{"x":{"a":0}} `, `{"x":{"a":0},"a":2}`},
		{"a=1/f", `{"\u0061":null}`, `{"\u0061":null}`},
		{"a=1/f", `[1]`, `[1]`},
	} {
		if got := AddColumns([]byte("{}\n"+c[1]), 3, ParseColumns(c[0])); string(got) != "{}\n"+c[2] {
			t.Errorf("%s in %s: got %s, want %s", c[1], c[0], got, c[2])
		}
	}
	if got := ParseColumns(TrimBaseDir("/run=1", "/run=1/f")); got != nil {
		t.Errorf("the directory of the pipeline gives %v", got)
	}
}

func TestOmitColumns(t *testing.T) {
	l := NewLayout("env=prod/", "app=*/month=*/*")
	for _, c := range [][3]string{
		{"app=a%2Fb/month=03/f", `{"app":"a/b", "id":1, "month":3,"env":"prod"}`, `{"id":1}`},
		{"app=" + nullDirValue + "/month=03/f", `{"id":1,"app":null,"o":{"app":1}}`, `{"id":1,"o":{"app":1}}`},
		{"app=" + nullDirValue + "/month=03/f", `{"app":""}`, `{}`},
		{"app=/month=03/f", `{"app":""}`, `{}`},
		{"app=a/month=03/f", `{"app":"a","month":"March"}`, ""},
		{"app=a-0123/month=03/f", `{"app":"a name that was cut"}`, ""},
		{"app=123456789012345680/month=03/f", `{"app":123456789012345678.91}`, ""},
	} {
		got, err := l.OmitColumns([]byte(c[0]), []byte(c[1]))
		if string(got) != c[2] || (err != nil) != (c[2] == "") {
			t.Errorf("%s in %s: got %s, %v; want %s", c[1], c[0], got, err, c[2])
		}
	}
}

func TestEscapeForReaders(t *testing.T) {
	l := NewLayout("", "_own/*/app=*/*.parquet")
	for name, want := range map[string]string{
		"_own/" + nullDirValue + "/app=_a/_b.parquet": "_own/%5F" + nullDirValue[1:] + "/app=_a/%5Fb.parquet",
		"_own/null/app=Null/a.parquet":                "_own/null/app=%4Eull/a.parquet",
		"_own/a/app=/a.parquet":                       "_own/a/app=/a.parquet",
	} {
		if got := l.EscapeForReaders(name); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// FuzzLines checks that neither adding nor omitting columns turns a valid line into an invalid one.
func FuzzLines(f *testing.F) {
	f.Add("a=1/b=%22/f", `{"a":1, "c":[2]}`)
	f.Fuzz(func(t *testing.T, path, line string) {
		added := AddColumns([]byte(line), 0, ParseColumns(path))
		row, err := NewLayout("", path).OmitColumns([]byte(path), added)
		if json.Valid([]byte(line)) && !strings.Contains(line, "\n") && (!json.Valid(added) || err == nil && !json.Valid(row)) {
			t.Errorf("%q becomes %q, and then %q", line, added, row)
		}
	})
}
