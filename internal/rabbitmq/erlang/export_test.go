package erlang

// Custom returns a call of a function in a module that a test has written.
func Custom(name, source, function string) Call {
	return Call{module: module{name, source}, function: function}
}
