"""Five workloads of the Savina suite (Imam and Sarkar, 2014), and Skynet.

`workloads` has their sizes and results, and measures them. Each other module has the programs of
one system, written in that system's own way.
"""
