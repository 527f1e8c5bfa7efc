package pipefile

import (
	"net/http"
	"strings"

	"weir/internal/configkey"
	"weir/internal/expr/jq"
	"weir/internal/step/kind"
	"weir/topology"
)

// callFilterKeys declares the jq filters that surround a call of a program or an endpoint.
func (r *Role) callFilterKeys() configkey.Set {
	filter := kind.Filter.WithCheck(checkCallFilter)
	return configkey.Set{
		"body": filter.Bind(&r.Body, configkey.ChangesResults,
			"A jq filter that builds what an endpoint, a function or a program gets from each document.").Unlogged().ShippedAsText(),
		"accept": filter.Bind(&r.Accept, configkey.ChangesResults,
			"A jq filter for each response. The attempt fails if it returns false or null.").ShippedAsText(),
	}
}

// checkCallFilter rejects a filter that asks where its input came from, which only steps can tell.
func checkCallFilter(d *configkey.Decoder, n configkey.Node, text string) error {
	if program, err := jq.Compile(text); err == nil && (program.SourceUsage().Meta || program.SourceUsage().Filename) {
		return d.Errorf(n, "body and accept cannot use $meta or input_filename: put the value into the document in a jq step upstream")
	}
	return nil
}

// checkBodyKey verifies that a role with the key body sends a request with a body for each document. subject names the
// role in errors, and keyNodes has the YAML node of each key that is present.
func checkBodyKey(d *configkey.Decoder, subject string, r Role, keyNodes map[string]configkey.Node) error {
	n := keyNodes["body"]
	switch {
	case n == nil:
		return nil
	case r.Mode == topology.KindWhole || r.Merge != nil && r.HTTP == nil:
		return d.Errorf(n, "%s has body, which is valid only with a program that gets one document at a time", subject)
	case r.HTTP == nil:
		return nil
	}
	switch method := r.HTTP.Method; {
	case r.Batch != nil:
		return d.Errorf(n, "%s has body, which builds a request for each document, and batch, which joins lines: remove one of them", subject)
	case method == http.MethodGet, method == http.MethodHead, method == http.MethodDelete && strings.Contains(string(r.HTTP.URL), "{json:"):
		return d.Errorf(n, "%s has body, but its %s requests have none: use POST, or remove body", subject, method)
	}
	return nil
}
