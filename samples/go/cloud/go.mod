module example.com/go-cloud

go 1.26

require go.bytecodealliance.org/pkg v0.2.3
