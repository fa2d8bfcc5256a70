"""Operations of several requests: membership changes, faults, logs and pushes."""
