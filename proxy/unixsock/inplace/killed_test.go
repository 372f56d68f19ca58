package inplace

import (
	"bufio"
	"math/rand/v2"
	"os"
	"os/exec"
	"testing"
	"time"
)

// The names for the process that TestKilledAnywhere kills.
const placeEnv, ownEnv = "CLEAVE_TEST_PLACE", "CLEAVE_TEST_OWN"

// TestExchanger is not a test but that process: it exchanges names until it is killed.
func TestExchanger(t *testing.T) {
	n := Names{Place: os.Getenv(placeEnv), Own: os.Getenv(ownEnv)}
	if n.Place == "" {
		t.Skip("TestKilledAnywhere runs it")
	}
	for first := true; ; first = false {
		if _, err := n.Take(); err != nil {
			t.Fatal(err)
		}
		if first {
			if _, err := os.Stdout.WriteString("ready\n"); err != nil {
				t.Fatal(err)
			}
		}
		if err := n.GiveBack(); err != nil {
			t.Fatal(err)
		}
	}
}

// TestKilledAnywhere kills a process that does nothing but exchange names, each time at
// another moment, with a runtime that recreates its socket in between. No socket loses
// its last name: the next process finds both.
func TestKilledAnywhere(t *testing.T) {
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	n := names(t)
	server(t, n.Own, "cleave")
	runtime := server(t, n.Place, "runtime")
	left := 0
	for i := range 100 {
		cmd := exec.Command(program, "-test.run=^TestExchanger$")
		cmd.Env = append(os.Environ(), placeEnv+"="+n.Place, ownEnv+"="+n.Own)
		said, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		if line, err := bufio.NewReader(said).ReadString('\n'); err != nil || line != "ready\n" {
			t.Fatalf("it says %q, %v", line, err)
		}
		if i%4 == 0 {
			// A runtime that is killed leaves its socket's file, and recreates the socket.
			runtime.SetUnlinkOnClose(i%8 == 0)
			if err := runtime.Close(); err != nil {
				t.Fatal(err)
			}
			runtime = server(t, n.Place, "runtime")
		}
		<-time.After(time.Duration(rand.IntN(500)) * time.Microsecond)
		if err := cmd.Process.Kill(); err != nil {
			t.Fatal(err)
		}
		_ = cmd.Wait() //nolint:errcheck // it was killed
		if _, err := os.Lstat(n.spare()); err == nil {
			left++
		}
		if i%2 == 0 {
			take(t, n)
			n.want(t, "cleave", "runtime")
		} else if err := n.GiveBack(); err != nil {
			t.Error(err)
		} else {
			n.want(t, "runtime", "")
		}
		if t.Failed() {
			t.Fatalf("after %d kills", i+1)
		}
	}
	t.Logf("%d of 100 kills came in the middle of an exchange", left)
}
