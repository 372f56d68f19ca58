package kubectl

import (
	"testing"

	"github.com/cleave-cri/cleave/internal/shell"
)

// TestFolderNamesStayOneWord: whatever a folder is called, its command is kept whole, and no part of it becomes the plugin's.
func TestFolderNamesStayOneWord(t *testing.T) {
	t.Parallel()
	for _, folder := range []string{"/var/log", "/a    cleave du b", "/it's    cleave du '    x", "/a\n    b", `/a\    cleave du b`} {
		du := "cleave du " + shell.Quote(folder)
		got := new(Cluster).fromAfar("n1", lookPrefix+du+commandGap+"cleave du web -n shop"+commandGap+"cleave images")
		want := lookPrefix + "kubectl cleave du web -n shop\n       on the node: " + du + commandGap + "cleave images"
		if got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
	}
}
