# How the suites reach the tap: see docs/tasks/testing.md.
case $1 in
yaml) echo '{sample: in.txt}' ;;
add) cat >>in.txt ;;
esac
