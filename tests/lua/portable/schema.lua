return { name = "portable", fields = { { config = { type = "record", fields = {} } } } }
