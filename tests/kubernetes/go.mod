module troop/test-cluster

go 1.27.0
