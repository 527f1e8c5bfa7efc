package configkey

// weir parses its files with go.yaml.in/yaml, the strict parser. Release 0.1.0 used goccy/go-yaml, called the lenient
// parser here, which accepts some texts that are not valid YAML. Such files must continue to work. Parse therefore falls
// back to the lenient parser for a file that it would otherwise reject, and for a file in which the two parsers may
// treat white space differently.

import (
	"errors"
	"strings"

	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/parser"
	"github.com/goccy/go-yaml/token"
	"go.yaml.in/yaml/v4"
)

// maxLenientColons limits the input of the lenient parser by its number of colons, each of which may end a key. That
// parser's time is quadratic in the number of keys (measured: 8 s for 40,000) and in the nesting depth (5 s for
// 50,000).
const maxLenientColons = 16_000

var errLenientParseFailed = errors.New("the lenient parser cannot read the file either")

// parseLeniently parses d.Source with the lenient parser, and returns the file's single YAML document.
func (d *Decoder) parseLeniently() (Node, error) {
	if isNestedTooDeeply(d.Source) || strings.Count(d.Source, ":") > maxLenientColons {
		return nil, errLenientParseFailed
	}
	file, err := parser.ParseBytes([]byte(d.Source), 0)
	if err != nil {
		return nil, errLenientParseFailed
	}
	var docs []Node
	c := astConverter{anchors: make(map[string]Node)}
	for _, doc := range file.Docs {
		if doc.Body != nil && doc.Body.Type() != ast.DirectiveType {
			docs = append(docs, c.convert(doc.Body))
		}
	}
	if c.failed {
		return nil, errLenientParseFailed
	}
	return d.singleDocument(docs)
}

// lenientSourceDiffers reports whether the two parsers may interpret source differently. The lenient parser does not end
// lines at U+0085, U+2028 or U+2029, and it treats a space at the end of the file or after a backslash differently.
//
// Parse uses the lenient result in these cases. A role's program is identified by a hash of its text, and a run can be
// resumed only with the same hash. With a different text, a run that release 0.1.0 left unfinished could not continue.
func lenientSourceDiffers(source string) bool {
	return strings.ContainsAny(source, "\u0085\u2028\u2029") || strings.HasSuffix(source, " ") || strings.Contains(source, "\\ \n")
}

// lenientScalarDiffers reports whether the two parsers may give the scalar n different values. The lenient parser drops
// trailing spaces of a block scalar (| or >), and some blank lines of a plain (unquoted) scalar.
func lenientScalarDiffers(n Node) bool {
	return n.Style&(yaml.LiteralStyle|yaml.FoldedStyle) != 0 && strings.HasSuffix(n.Value, " ") || isPlain(n) && strings.Contains(n.Value, "\n\n")
}

// An astConverter converts the syntax tree of the lenient parser to Nodes.
type astConverter struct {
	anchors map[string]Node
	failed  bool // found a tag or an unknown alias, which release 0.1.0 did not support either
}

func (c *astConverter) convert(src ast.Node) Node {
	t := src.GetToken()
	n := &yaml.Node{Kind: yaml.ScalarNode, Value: t.Value, Line: t.Position.Line, Column: t.Position.Column}
	switch src := src.(type) {
	case *ast.MappingNode:
		n.Kind, n.Value = yaml.MappingNode, ""
		for _, pair := range src.Values {
			n.Content = append(n.Content, c.convert(pair.Key), c.convert(pair.Value))
		}
		if !src.IsFlowStyle && len(n.Content) > 0 { // The mapping's own token is its first colon, so use the position of the first key.
			n.Line, n.Column = n.Content[0].Line, n.Content[0].Column
		}
	case *ast.SequenceNode:
		n.Kind, n.Value = yaml.SequenceNode, ""
		for _, v := range src.Values {
			n.Content = append(n.Content, c.convert(v))
		}
	case *ast.LiteralNode:
		if n.Value, n.Style = src.Value.Value, yaml.FoldedStyle; t.Type == token.LiteralType {
			n.Style = yaml.LiteralStyle
		}
	case *ast.StringNode:
		// Any token type other than StringType means that the string is quoted. Both kinds of quotes get the same style.
		if raw := strings.Trim(t.Origin, " \t\n"); t.Type != token.StringType {
			n.Style = yaml.SingleQuotedStyle
		} else if strings.Contains(raw, "\t") { // The lenient parser drops tabs, so rebuild the value from the source text.
			n.Value = foldPlainScalar(raw)
		}
	case *ast.NullNode:
		if t.Type == token.ImplicitNullType {
			n.Value = ""
		}
	case *ast.AnchorNode:
		n = c.convert(src.Value)
		c.anchors[src.Name.GetToken().Value] = n
	case *ast.AliasNode:
		n.Kind, n.Value = yaml.AliasNode, src.Value.GetToken().Value
		n.Alias = c.anchors[n.Value]
		c.failed = c.failed || n.Alias == nil
	case *ast.IntegerNode, *ast.FloatNode, *ast.BoolNode, *ast.InfinityNode, *ast.NanNode, *ast.MergeKeyNode:
	default:
		c.failed = true
	}
	return n
}

// foldPlainScalar applies YAML's line folding to the source text of a plain scalar: a line break becomes a space, and a
// blank line becomes a line break.
func foldPlainScalar(raw string) string {
	lines := strings.Split(raw, "\n")
	text := strings.TrimRight(lines[0], " \t")
	for _, line := range lines[1:] {
		switch line = strings.Trim(line, " \t"); {
		case line == "":
			text += "\n"
		case strings.HasSuffix(text, "\n"):
			text += line
		default:
			text += " " + line
		}
	}
	return text
}

// isNestedTooDeeply reports whether brackets or list dashes are nested deeper than maxNestingDepth. It works on the raw
// text, so brackets in quotes count too.
func isNestedTooDeeply(text string) bool {
	depth := 0
	for line := range strings.SplitSeq(text, "\n") {
		if lead := line[:len(line)-len(strings.TrimLeft(line, "- "))]; strings.Count(lead, "- ") > maxNestingDepth {
			return true
		}
		for _, c := range line {
			switch c {
			case '[', '{':
				depth++
			case ']', '}':
				depth = max(depth-1, 0)
			}
			if depth > maxNestingDepth {
				return true
			}
		}
	}
	return false
}
