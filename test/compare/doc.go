// Package compare tests that Warren's commands neither lose nor alter messages.
//
// Each test runs the same messaging applications twice: once undisturbed, and once with a warren command in
// the middle of the run. It waits until all delayed messages are due and the applications have finished
// retrying, and then compares what the consumers received in the two runs. The tests use only the command
// line and real clients. They check their results against the table in README.md, or rewrite
// that table when they are run with -update.
//
// The tests need Debian's python3-pika. TestCelery also needs the image that `images/build celery:5.5`
// builds.
package compare
