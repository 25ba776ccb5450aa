-- OpenResty's functions are there without loading anything.
return { version = "0.1.28" }
