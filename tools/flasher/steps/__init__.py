"""The steps that all commands share. Only the last one writes or erases anything.

1. survey.py gathers the facts about the file, the radio and the boards.
2. The package `planner` decides what happens to each board.
3. prepare.py builds the images, and checks that the app and the store fit.
4. confirm.py shows the plan, and asks if anything is lost.
5. apply.py carries the plan out.
"""
