package process

import "os"

// NamesIn lists some of the entries of a process's folder; none if it has ended.
func NamesIn(folder string, most int) []string {
	f, err := os.Open(folder)
	if err != nil {
		return nil
	}
	defer f.Close()                  //nolint:errcheck // only read
	names, _ := f.Readdirnames(most) //nolint:errcheck // then there are none
	return names
}
