package spec_test

import (
	"fmt"
	"strings"
	"testing"

	"weir/node/spec"
)

func TestS3Sink(t *testing.T) {
	const lines, files = "{tap: stdin}", "{tap: {s3: 's3://bkt/in/*.png'}, records: file}"
	for _, test := range []struct{ tap, sink, want string }{
		{lines, "'s3://bkt/{date}/{node}-{n}.gz', header: h, rotate: {size: 5GiB}", ""},
		{lines, "'s3://bkt/{id}'", ""},
		{lines, "'s3://bkt/{date}.gz'", "the key needs {n}"},
		{lines, "'s3://bkt/{minute}/{n}'", "there is no {minute}"},
		{lines, "'s3://bkt/{name}-{n}'", "leave one out"},
		{lines, "'s3://bkt/a//{n}'", "a part that is empty"},
		{lines, "'s3://bkt/{n}', rotate: {size: 6GiB}", "above 5GiB"},
		{lines, "'s3://bkt/{n}', append: true", "append, which goes with file"},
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
		f, err := spec.Parse("f.yaml", []byte(text), nil)
		got := fmt.Sprint(err)
		if err == nil {
			got = strings.Trim(fmt.Sprint(f.Lint()), "[]")
		}
		if !strings.Contains(got, test.want) || test.want == "" && got != "" {
			t.Errorf("%s to %s: %q, want %q", test.tap, test.sink, got, test.want)
		}
	}
}
