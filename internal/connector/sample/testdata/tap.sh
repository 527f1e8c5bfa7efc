# How the suites reach the tap: see contributing/testing.md.
case $1 in
yaml) echo '{sample: in.txt}' ;;
add) cat >>in.txt ;;
esac
