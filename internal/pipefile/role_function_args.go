package pipefile

// This file parses the key args of a function. It is the only key for which the quotes around a value matter: an unquoted
// scalar that is valid JSON has that type, and any other scalar is text. So 007 and no stay text, unlike in YAML.

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"

	"weir/internal/configkey"
	"weir/internal/worker/function"
)

// readArgs returns the arguments as a JSON object with sorted names, or "" if there are none. fromVariables names those
// that are a text with a variable in it. Errors never contain a value, because that may be secret.
func readArgs(d *configkey.Decoder, n configkey.Node, key string) (args string, fromVariables []string, err error) {
	values := make(map[string]string)
	err = d.ForEachPair(n, key, func(name string, _, value configkey.Node) (err error) {
		usedBefore := len(d.Used)
		values[name], err = argumentJSON(d, value)
		if _, isScalar := configkey.Scalar(value); isScalar && len(d.Used) > usedBefore {
			fromVariables = append(fromVariables, name)
		}
		return err
	})
	if err != nil || len(values) == 0 {
		return "", nil, err
	}
	var members []string
	for _, name := range slices.Sorted(maps.Keys(values)) {
		members = append(members, quoteJSON(name)+":"+values[name])
	}
	args = "{" + strings.Join(members, ",") + "}"
	if len(args) > function.MaxArgsBytes && d.ShouldValidate() {
		return "", nil, d.Errorf(n, "%s has %d bytes; the limit is %d: give the function the path of a file instead",
			key, len(args), function.MaxArgsBytes)
	}
	return args, configkey.SortedUnique(fromVariables), nil
}

// argumentJSON returns a value as JSON, with its variables expanded.
func argumentJSON(d *configkey.Decoder, n configkey.Node) (string, error) {
	var parts []string
	switch {
	case configkey.IsList(n):
		for _, item := range n.Content {
			text, err := argumentJSON(d, item)
			if err != nil {
				return "", err
			}
			parts = append(parts, text)
		}
		return "[" + strings.Join(parts, ",") + "]", nil
	case configkey.IsMapping(n):
		for name, value := range configkey.Pairs(n) {
			text, err := argumentJSON(d, value)
			if err != nil {
				return "", err
			}
			parts = append(parts, quoteJSON(name.Value)+":"+text)
		}
		return "{" + strings.Join(parts, ",") + "}", nil
	case isJSONLiteral(n):
		return n.Value, nil
	case configkey.IsNull(n) && n.Value == "":
		return "", d.Errorf(n, "an argument has no value: write null, or '' for an empty text")
	}
	text, err := d.Expand(n, n.Value)
	return quoteJSON(text), err
}

// isJSONLiteral reports whether a scalar is a number, true, false or null, as JSON spells them, and has no quotes.
func isJSONLiteral(n configkey.Node) bool { return n.Style == 0 && json.Valid([]byte(n.Value)) }

func quoteJSON(text string) string {
	var quoted bytes.Buffer
	encoder := json.NewEncoder(&quoted)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(text) // cannot fail for a string
	return strings.TrimSuffix(quoted.String(), "\n")
}

// argsToFlowYAML is toFlowYAML for the key args. It retains the types of values, and the order within each of them.
func argsToFlowYAML(n configkey.Node) string {
	return "{" + strings.Join(configkey.SortedUnique(argumentsToFlowYAML(n)), ", ") + "}"
}

func argumentsToFlowYAML(mapping configkey.Node) (pairs []string) {
	for name, value := range configkey.Pairs(mapping) {
		pairs = append(pairs, strconv.Quote(name.Value)+": "+argumentToFlowYAML(value))
	}
	return pairs
}

func argumentToFlowYAML(n configkey.Node) string {
	switch {
	case configkey.IsList(n):
		var items []string
		for _, item := range n.Content {
			items = append(items, argumentToFlowYAML(item))
		}
		return "[" + strings.Join(items, ", ") + "]"
	case configkey.IsMapping(n):
		return "{" + strings.Join(argumentsToFlowYAML(n), ", ") + "}"
	case isJSONLiteral(n):
		return n.Value
	}
	return strconv.Quote(n.Value)
}
