//go:build !(go1.27 && goexperiment.jsonv2)

package stablejson

import "encoding/json"

// Marshal is json.Marshal of Go 1.26.
func Marshal(v any) ([]byte, error) { return json.Marshal(v) }
