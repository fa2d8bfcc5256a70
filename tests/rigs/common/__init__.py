"""What several campaigns share: random numbers, workers, scenario files, apps and checks."""
