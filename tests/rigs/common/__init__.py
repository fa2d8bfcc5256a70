"""What several campaigns share: random numbers, workers, scenario files and apps."""
