package pipefile_test

import (
	"fmt"
	"strings"
	"testing"

	"weir/internal/specfile"
)

func TestS3SinkAddressValidation(t *testing.T) {
	const lines, files = "{tap: stdin}", "{tap: {s3: 's3://bkt/in/*.png'}, records: file}"
	for _, test := range []struct{ tap, sink, want string }{
		{lines, "'s3://bkt/{date}/{node}-{n}.gz', header: h, rotate: {size: 5GiB}", ""},
		{lines, "'s3://bkt/{id}'", ""},
		{lines, "'s3://bkt/{date}.gz'", "the key needs {n}"},
		{lines, "'s3://bkt/{minute}/{n}'", "there is no {minute}"},
		{lines, "'s3://bkt/{name}-{n}'", "remove one of them"},
		{lines, "'s3://bkt/a//{n}'", "a part that is empty"},
		{lines, "'s3://bkt/{n}', rotate: {size: 6GiB}", "above 5GiB"},
		{lines, "'s3://bkt/{n}', append: true", "append, which is valid only with file"},
		{lines, "'s3://bkt/{id}', header: h", "needs {n} in the address"},
		{lines, "'s3://bkt/out/'", "whole files have: end the address with a name such as part-{n}.gz"},
		{files, "'s3://bkt/out/'", ""},
		{files, "'s3://bkt/in/{stem}.jpg'", ""},
		{files, "'s3://other/in/'", ""},
		{files, "'s3://bkt/in/'", "role a would read the objects that role b writes"},
		{files, "'s3://bkt/in/small-{stem}.png'", "would read the objects"},
		{"{tap: {s3: 's3://bkt/'}}", "'s3://bkt/out/{date}/{n}.gz'", "would read the objects"},
		{"{tap: {s3: 's3://bkt/*/*.gz'}}", "'s3://bkt/{date}/{node}-{n}.gz'", "would read the objects"},
		{"{tap: {s3: 's3://bkt/*.gz'}}", "'s3://bkt/out/{n}.gz'", ""},
	} {
		text := fmt.Sprintf("pipeline: p\ngraph: a -> b\nroles:\n  a: %s\n  b: {sink: {s3: %s}}\n", test.tap, test.sink)
		f, err := specfile.Parse("f.yaml", []byte(text), nil)
		got := fmt.Sprint(err)
		if err == nil {
			got = strings.Trim(fmt.Sprint(f.Lint()), "[]")
		}
		if !strings.Contains(got, test.want) || test.want == "" && got != "" {
			t.Errorf("%s to %s: %q, want %q", test.tap, test.sink, got, test.want)
		}
	}
}

func TestSinkNameTemplateValidation(t *testing.T) {
	for sink, want := range map[string]string{
		"file: 'o/{json:a}/{date}-{n}.csv', time: 'json:t', csv: true": "",
		"file: '{date}T{hour}', rotate: {every: 1h}":                   "",
		"s3: 's3://bkt/{year}/{n}.parquet', columns: {a: text}":        "",
		"kafka: {brokers: b, topic: '{json:a}.{day}'}, time: 'json:t'": "",

		"file: '{date}'":                         "plain text without rotate",
		"file: '{app}'":                          "there is no {app}",
		"file: 'gs://bkt/a'":                     "file is a URL",
		"directory: 's3://bkt/a'":                "directory is a URL",
		"directory: '{json:a}'":                  "can have only {node}",
		"file: a, time: 'json:t'":                "time, which needs {date}",
		"file: '{day}', time: t":                 "must name a field",
		"file: '{json:a}', rotate: {size: 1MiB}": "rotate needs {n}",
		"file: a.parquet, csv: true":             "remove one of them",
		"file: a.parquet.gz":                     "compressed already",
		"file: a.parquet, columns: {a: nothing}": "column a",
		"file: a, columns: {a: text}":            "ends with .parquet",
		"file: a, csv: true, header: 'a,a'":      "each once",
		"stdout: true, header: a":                "only with csv",
		"kafka: {brokers: b, topic: '{n}'}":      "leave it out",
		"kafka: {brokers: b, topic: 'a/{day}'}":  "Kafka allows",
	} {
		f, err := specfile.Parse("f.yaml", []byte("pipeline: p\ngraph: a -> b\nroles:\n  a: {tap: stdin}\n  b: {sink: {"+sink+"}}\n"), nil)
		got := fmt.Sprint(err)
		if err == nil {
			got = strings.Trim(fmt.Sprint(f.Lint()), "[]")
		}
		if !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: %q, want %q", sink, got, want)
		}
	}
}

func TestLintRejectsOutputNamesThatShadowInput(t *testing.T) {
	for _, tc := range []struct {
		tap, sink    string
		wantRejected bool
	}{
		{"glob: '*.log', follow: true", "file: '{json:a}.log'", true},
		{"glob: '*.log'", "file: '{date}.log', time: 'json:t'", true},
		{"glob: 'in*.log'", "file: '{json:a}-{n}.log'", true},
		{"glob: 'l/*/*.log'", "file: 'l/{json:a}/{date}.log'", true},
		{"glob: 'l/raw/*.log'", "file: 'l/{json:a}/{date}.log', rotate: {every: 24h}", true},
		{"s3: 's3://bkt/raw/2026-03-01/*'", "s3: 's3://bkt/{json:a}/{date}/{n}.gz'", true},
		{"glob: 'l/*/2026-*'", "file: 'l/{json:a}/{date}.jsonl', rotate: {every: 24h}", true},
		{"glob: 'l/*/2026-*'", "file: 'l/{json:a}/{date}.jsonl'", true},
		{"glob: 'l/**/*-{web,db}/*[5-9].log'", "file: 'l/{json:a}/{n}.log'", true},
		{"s3: 's3://bkt/*/1999-*/*'", "s3: 's3://bkt/{json:a}/{date}/{n}.gz'", true},

		{"glob: 'l/*/[a-z]*'", "file: 'l/{json:a}/{date}.jsonl', rotate: {every: 24h}", false},
		{"glob: 'l/*/2026-*.json'", "file: 'l/{json:a}/{date}.jsonl'", false},
		{"glob: 'in*.log'", "file: '{json:a}.log'", false},
		{"glob: '*.log'", "file: '{json:a}-{n}.gz'", false},
		{"glob: '*.log'", "file: '{n}.log', rotate: {size: 1MiB}", false},
		{"glob: '*.parquet'", "file: out.parquet", false},
		{"glob: '**/*.log'", "file: 'out/{json:a}/{n}.log'", false},
		{"glob: 'in/*.log'", "file: '{year}/{n}.log'", false},
		{"s3: 's3://bkt/raw/**'", "s3: 's3://bkt/out/{json:a}/{n}.gz'", false},
	} {
		text := "pipeline: p\ngraph: a -> b\nroles:\n  a: {tap: {" + tc.tap + "}}\n  b: {sink: {" + tc.sink + "}}\n"
		f, err := specfile.Parse("f.yaml", []byte(text), nil)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(f.Lint())
		}
		if strings.Contains(got, "cannot tell its input") != tc.wantRejected || err != nil && !tc.wantRejected {
			t.Errorf("%s to %s: %s", tc.tap, tc.sink, got)
		}
	}
}
