"""What several campaigns share: workers, scenario files, apps and checks."""
