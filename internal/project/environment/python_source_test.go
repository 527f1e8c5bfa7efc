package environment

import "testing"

func TestRedirect(t *testing.T) {
	for _, c := range []struct {
		text, want string
		isPathFile bool
	}{
		{"/b/source/src\n/b/source2\n", `import sys; sys.path.append(` + projectDirExpression + ` + "/src")` + "\n/b/source2\n", true},
		{"/b/source", `import sys; sys.path.append(` + projectDirExpression + ` + "")` + "\n", true},
		{"MAPPING = {'shop': '/b/source/shop'}\n", "MAPPING = {'shop': " + projectDirExpression + " + '/shop'}\n", false},
		{"import other\n", "import other\n", true},
	} {
		if got := redirect(c.text, c.isPathFile, []string{"/b/source"}); got != c.want {
			t.Errorf("%q becomes %q, want %q", c.text, got, c.want)
		}
	}
}
