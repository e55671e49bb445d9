// Package daytwo contains only tests, of "day two" operations: changes to a stack that is already running.
// The tests change the stack's configuration and run `pulumi up` under traffic. Package checker then
// evaluates the history of publishes and deliveries. The tests have the build tag "cluster", and deploy
// their own stacks.
package daytwo
