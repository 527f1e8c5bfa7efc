package http

// This file implements the key `headers` of the HTTP tap in the pipeline file. Like a Kafka message, a record has headers.
// The key lists the headers of an HTTP request that the tap copies into the headers of the request's record.

import (
	"net/http"
	"strings"

	"golang.org/x/net/http/httpguts"

	"weir/internal/configkey"
)

// These limits leave space in a record for the headers that weir adds itself.
const (
	maxForwardedHeaders     = 16
	maxForwardedHeaderBytes = 3 << 10 // the total size of names and values
)

// readHeaderNames parses the value of `headers`, which is the YAML node n. It returns the names as one string: in lower
// case, sorted, without duplicates, and separated by spaces.
func readHeaderNames(d *configkey.Decoder, n configkey.Node, key string) (string, error) {
	names, err := configkey.DecodeList(d, n, key, "[X-Signature]", func(v configkey.Node) (string, error) { // "[X-Signature]" is the example for error messages.
		name, _ := configkey.Scalar(v)
		switch lower := strings.ToLower(name); {
		case !httpguts.ValidHeaderFieldName(name):
			return "", d.Errorf(v, "%q is not a valid header name", name)
		case strings.HasPrefix(lower, "weir-"), lower == "host", lower == "path":
			return "", d.Errorf(v, "weir itself sets the header %s of a record, so a client may not", lower)
		default:
			return lower, nil
		}
	})
	if err == nil && len(names) > maxForwardedHeaders {
		err = d.Errorf(n, "headers has %d names; the limit is %d", len(names), maxForwardedHeaders)
	}
	return strings.Join(configkey.SortedUnique(names), " "), err
}

// forwardedHeaders returns those of the named headers that req has, and whether they fit in maxForwardedHeaderBytes.
// The values of a repeated header are joined by commas.
func forwardedHeaders(req *http.Request, names []string) (header map[string]string, fits bool) {
	size := 0
	for _, name := range names {
		values := req.Header.Values(name)
		if len(values) == 0 {
			continue
		}
		if header == nil {
			header = make(map[string]string)
		}
		header[name] = strings.Join(values, ", ")
		size += len(name) + len(header[name])
	}
	return header, size <= maxForwardedHeaderBytes
}
