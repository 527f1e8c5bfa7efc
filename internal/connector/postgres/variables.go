package postgres

// Variables in a query. Pure.

import (
	"fmt"
	"regexp"
	"strings"

	"weir/internal/configkey"
)

var (
	// variable matches ${NAME}, and $${NAME}, which stands for these characters.
	variable = regexp.MustCompile(`\$?\$\{[A-Za-z_]\w*\}`)
	// escapeOrVariable keeps a backslash together with what it escapes.
	escapeOrVariable = regexp.MustCompile(`(?s)\\.|` + variable.String())
	// token matches a string, a quoted name, a line comment, a variable, a dollar quote's tag, a word, or else one character
	// (PostgreSQL manual, "Lexical Structure").
	token = regexp.MustCompile(`(?s)^(?:[eE]'(?:[^'\\]|\\.|'')*'|'(?:[^']|'')*'|"[^"]*"|--[^\r\n]*|\$\{\w+\}|\$(?:[\pL_][\pL\w]*)?\$|[\pL\w]+(?:\$+[\pL\w]+)*|.)`)
)

// readQuery reads a query, and puts in each variable as a string or as a part of one.
func readQuery(d *configkey.Decoder, n configkey.Node, key string) (string, error) {
	sql, err := d.Text(n, key)
	if err != nil || !d.ShouldValidate() { // The program's hash covers the query as it is written.
		return sql, err
	}
	expand := func(text string) string {
		if text[0] == '\\' {
			return text
		}
		text, _ = d.ExpandFunc(n, text, func(_, value, _ string) string { return escaped(value) }) // It is well formed.
		return text
	}
	var out strings.Builder
	for sql != "" {
		t, inner := nextToken(sql)
		sql = sql[len(t):]
		switch {
		case !variable.MatchString(inner):
			out.WriteString(t)
			continue
		case t[0] == '\'':
			t = "E" + strings.ReplaceAll(t, `\`, `\\`)
		case strings.HasPrefix(t, "${"):
			t = "E'" + t + "'"
		case t[0] == '"', t[0] == '$':
			return "", d.Errorf(n, "query has %[1]s in a quoted name or between dollar quotes, and a variable can only be a value: write '%[1]s'",
				variable.FindString(inner))
		}
		out.WriteString(" " + escapeOrVariable.ReplaceAllStringFunc(t, expand) + " ")
	}
	return out.String(), nil
}

// nextToken returns the first token of a text that is not empty, and the part of it in which a variable counts.
func nextToken(sql string) (t, inner string) {
	switch t = token.FindString(sql); {
	case strings.HasPrefix(sql, "/*"):
		return sql[:commentEnd(sql)], ""
	case strings.HasPrefix(t, "--"):
		return t, ""
	case len(t) > 1 && t[0] == '$' && t[1] != '{':
		inner, rest, _ := strings.Cut(sql[len(t):], t)
		return sql[:len(sql)-len(rest)], inner
	}
	return t, t
}

// commentEnd returns the length of the block comment with which a text begins. Such comments nest.
func commentEnd(sql string) int {
	depth := 0
	for i := 0; i+1 < len(sql); i++ {
		switch sql[i : i+2] {
		case "/*":
			depth++
			i++
		case "*/":
			depth--
			i++
		}
		if depth == 0 {
			return i + 1
		}
	}
	return len(sql)
}

// escaped writes a value for a string of the form E'...'. It escapes every character, so the value cannot become SQL even where the server
// finds other tokens than nextToken does. A parameter would not do, since DATE '...' and INTERVAL '... days' take none.
func escaped(value string) string {
	var b strings.Builder
	for _, c := range value {
		fmt.Fprintf(&b, `\U%08x`, c)
	}
	return b.String()
}
