package http

import (
	"weir/internal/base/fieldpath"
	"weir/internal/connector"
	"weir/internal/expr/urltemplate"
	"weir/stream"
)

// RejectFunc returns the validation that needs no request: it rejects lines that lack a field used in the URL.
func RejectFunc(url string) connector.RejectFunc {
	t, err := urltemplate.Parse(url)
	if err != nil || !t.HasFields() { // An error here means that the URL has an unresolved variable.
		return nil
	}
	return func(r *stream.Record) stream.FailedLines {
		check := func(body []byte) (err error) {
			if r.IsFile() || !fieldpath.IsBlank(body) {
				_, err = t.Expand(body)
			}
			return err
		}
		if r.IsIndivisible() {
			return connector.RejectWholeRecord(func(r *stream.Record) error { return check(r.Body) })(r)
		}
		return connector.RejectLines(r, check)
	}
}
