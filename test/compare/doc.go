// Package compare tests that Warren's commands neither lose nor alter messages.
//
// It runs the same applications twice, once undisturbed and once with a command in the middle. It then
// waits until all delays have expired and all retries have finished, and compares what the consumers
// received. The tests use only the command line and real clients. They check their results against the
// table in docs/message-safety.md, or rewrite that table when they are run with -update.
//
// The tests need Debian's python3-pika. TestCelery also needs the image that `images/build celery:5.5`
// builds.
package compare
