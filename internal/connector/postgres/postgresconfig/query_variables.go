package postgresconfig

// The query of a postgres tap may contain variables, written ${NAME}. This file substitutes their values as SQL
// string constants, in a way that rules out SQL injection. It does no I/O.

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"

	"weir/internal/configkey"
)

var (
	// variablePattern matches ${NAME}, and also $${NAME}, which is the escape for a literal ${NAME}.
	variablePattern = regexp.MustCompile(`\$?` + configkey.VariableSyntax)
	// escapeOrVariablePattern also matches a backslash escape, so that the escaped character cannot start a variable.
	escapeOrVariablePattern    = regexp.MustCompile(`(?s)\\.|` + variablePattern.String())
	backslashOrVariablePattern = regexp.MustCompile(`\\|` + variablePattern.String())
	// tokenPattern matches a string, a quoted identifier, a line comment, a variable, the tag of a dollar quote, a word,
	// or else a single character (PostgreSQL manual, "Lexical Structure").
	tokenPattern = regexp.MustCompile(`(?s)^(?:[eE]'(?:[^'\\]|\\.|'')*'|'(?:[^']|'')*'|"[^"]*"|--[^\r\n]*|` +
		configkey.VariableSyntax + `|\$(?:[\pL_][\pL\w]*)?\$|[\pL\w]+(?:\$+[\pL\w]+)*|.)`)
)

// decodeQuery decodes a query from a pipeline file. Each variable becomes a string constant, or a part of the string
// constant that it is in.
func decodeQuery(d *configkey.Decoder, n configkey.Node, key string) (string, error) {
	sql, err := d.Text(n, key)
	// To check that they run the same role, nodes compare a hash of the pipeline file. That hash must not depend on the
	// values of variables, which may differ between machines, so the file is decoded a second time without them.
	// d.ShouldValidate is false during that second decoding, and the query is then returned as written.
	if err != nil || !d.ShouldValidate() {
		return sql, err
	}
	expand := func(text string) string {
		if text[0] == '\\' {
			return text // a backslash escape, and not a variable
		}
		// ExpandFunc looks up the variable, and replaces it with what the callback makes of its value.
		text, expandErr := d.ExpandFunc(n, text, func(_, value, _ string) string { return escapeAllRunes(value) })
		err = cmp.Or(err, expandErr)
		return text
	}
	var out strings.Builder
	for sql != "" {
		token, searchText := nextToken(sql)
		sql = sql[len(token):]
		switch {
		case !variablePattern.MatchString(searchText):
			out.WriteString(token)
			continue
		case token[0] == '\'':
			// Turn a plain string into an escape string, E'...', which can hold the output of escapeAllRunes.
			token = "E" + backslashOrVariablePattern.ReplaceAllStringFunc(token, doubleBackslash)
		case strings.HasPrefix(token, "${"):
			token = "E'" + token + "'" // a variable outside any quotes becomes a string of its own
		case token[0] == '"', token[0] == '$':
			return "", d.Errorf(n, "query has %[1]s in a quoted name or between dollar quotes, and a variable can only be a value: write '%[1]s'",
				variablePattern.FindString(searchText))
		}
		// The spaces keep the string, with its new prefix E, from merging with an adjacent token.
		out.WriteString(" " + escapeOrVariablePattern.ReplaceAllStringFunc(token, expand) + " ")
	}
	return out.String(), err
}

// doubleBackslash leaves a variable as it is, whose default is no SQL.
func doubleBackslash(match string) string {
	if match == `\` {
		return `\\`
	}
	return match
}

// nextToken returns the first token of sql, which must not be empty, and the part of that token to search for
// variables. That part is empty for a comment.
func nextToken(sql string) (token, searchText string) {
	switch token = tokenPattern.FindString(sql); {
	case strings.HasPrefix(sql, "/*"):
		return sql[:blockCommentLen(sql)], ""
	case strings.HasPrefix(token, "--"):
		return token, ""
	case len(token) > 1 && token[0] == '$' && token[1] != '{':
		// The token is the tag of a dollar quote, such as $x$. The string extends to the next occurrence of that tag.
		quotedText, rest, _ := strings.Cut(sql[len(token):], token)
		return sql[:len(sql)-len(rest)], quotedText
	}
	return token, token
}

// blockCommentLen returns the length of the block comment at the start of sql. Block comments nest in Postgres.
func blockCommentLen(sql string) int {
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

// escapeAllRunes encodes value for use inside a string constant of the form E'...'. It escapes every character, so the
// value cannot become SQL even if the server tokenizes the query differently from nextToken. A query parameter would
// not work, because DATE '...' and INTERVAL '... days' do not accept one.
func escapeAllRunes(value string) string {
	var b strings.Builder
	for _, c := range value {
		fmt.Fprintf(&b, `\U%08x`, c)
	}
	return b.String()
}
