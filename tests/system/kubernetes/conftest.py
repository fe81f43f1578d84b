import pytest
from kube.machines import missing_requirements
from kube.session import open_cluster, using


@pytest.fixture(scope="session")
def kube():
    if missing := missing_requirements():
        pytest.skip(f"needs {', '.join(missing)}")
    with open_cluster() as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def hub(kube, request):
    with using(kube, disruptive=bool(request.node.get_closest_marker("disruptive"))) as made:
        yield made


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    report = yield
    if report.failed and call.when == "call":
        try:
            text = item.funcargs["hub"].describe()
        except Exception as error:  # the test's own failure must still be reported
            text = repr(error)
        report.sections.append(("the cluster", text))
    return report
