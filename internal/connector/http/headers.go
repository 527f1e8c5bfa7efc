package http

// The request headers that a tap passes on.

import (
	"net/http"
	"strings"

	"golang.org/x/net/http/httpguts"

	"weir/internal/configkey"
)

// These limits leave room in a record for the headers that weir adds.
const (
	passedMax      = 16
	passedBytesMax = 3 << 10 // of names and values together
)

func readHeaderNames(d *configkey.Decoder, n configkey.Node, key string) (string, error) {
	names, err := configkey.DecodeList(d, n, key, "[X-Signature]", func(v configkey.Node) (string, error) {
		name, _ := configkey.Scalar(v)
		switch lower := strings.ToLower(name); {
		case !httpguts.ValidHeaderFieldName(name):
			return "", d.Errorf(v, "%q is no name of a header", name)
		case strings.HasPrefix(lower, "weir-"), lower == "host", lower == "path":
			return "", d.Errorf(v, "weir itself sets the header %s of a record, so a client may not", lower)
		default:
			return lower, nil
		}
	})
	if err == nil && len(names) > passedMax {
		err = d.Errorf(n, "headers has %d names, it can have %d", len(names), passedMax)
	}
	return strings.Join(configkey.SortedUnique(names), " "), err
}

// passed returns those of the named headers that a request has. The values of a repeated one are joined by commas.
func passed(req *http.Request, names []string) (header map[string]string, fits bool) {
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
	return header, size <= passedBytesMax
}
