package shellcmd

import (
	"mvdan.cc/sh/v3/syntax"
)

// Variables returns the names of the variables that a command line expands. The line is argv or, if that is empty, the shell text.
// Variables descends into sh -c. A name may occur twice, and a text that cannot be parsed has none.
func Variables(argv []string, text string) (names []string) {
	addScript := func(c Command) {
		if c.script != "" {
			names = append(names, Variables(nil, c.script)...)
		}
	}
	if len(argv) > 0 {
		addScript(classifyWords(literalWords(argv)))
		return names
	}
	file, _, err := parseShell(text)
	if err != nil {
		return nil
	}
	add := func(name string) {
		if syntax.ValidName(name) { // unlike $1 and $?
			names = append(names, name)
		}
	}
	syntax.Walk(file, func(node syntax.Node) bool {
		switch node := node.(type) {
		case *syntax.ParamExp:
			if node.Param != nil {
				add(node.Param.Value)
			}
		case *syntax.ArithmExp: // Arithmetic needs no dollar sign.
			syntax.Walk(node, func(node syntax.Node) bool {
				if word, isWord := node.(*syntax.Word); isWord {
					add(word.Lit())
				}
				return true
			})
		case *syntax.CallExpr:
			if len(node.Args) > 0 {
				addScript(classifyCall(node))
			}
		}
		return true
	})
	return names
}
