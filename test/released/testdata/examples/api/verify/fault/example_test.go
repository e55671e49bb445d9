package fault_test

import (
	"fmt"
	"log"
	"time"

	"warren/verify/fault"
)

// Give a built-in fault stricter time limits. The examples of package verify show how to run it, and how to
// write a fault of your own.
func ExampleFind() {
	killed, err := fault.Find("leader-killed")
	if err != nil {
		log.Fatal(err)
	}
	killed.Expect = fault.ExpectWithin(time.Second, 2*time.Second)

	// The empty path stands for the cluster as a whole.
	fmt.Println(killed.Name, "may interrupt all confirms for", killed.Expect.MaxOutage[""])
	// Output: leader-killed may interrupt all confirms for 1s
}
