/* The degree-4 Legendre-Gauss-Lobatto basis on [-1, 1]. Any thread. */
#ifndef LES_MODEL_BASIS_H
#define LES_MODEL_BASIS_H

#define DEGREE 4
#define POINTS (DEGREE + 1)

extern const double les_points[POINTS], les_weights[POINTS];

/* The weak derivative along one axis. Its matrix is antisymmetric about the center, so applying it
 * to the even and odd parts of a line takes 12 multiplications instead of 25. */
struct les_derivative {
    double even[2][3], odd[3][2];
    double lift; /* weight of a face value at the end node */
};

/* The derivative of Lagrange polynomial `j` at point `i`. */
double les_lagrange_slope(int i, int j);
struct les_derivative les_weak_derivative(double element_size);
/* The matrix that yields the part of a line that an exponential filter removes. */
void les_filter_matrix(int order, double removed[POINTS][POINTS]);

/* The distance between consecutive nodes of an element along `axis`. */
static inline int les_stride(int axis)
{
    return axis == 0 ? 1 : axis == 1 ? POINTS : POINTS * POINTS;
}

/* Node `i` of a face. Face 2 * axis is the low side, and 2 * axis + 1 the high side. */
static inline int les_face_node(int face, int i)
{
    int stride = les_stride(face / 2);
    return i % stride + i / stride * stride * POINTS + face % 2 * DEGREE * stride;
}

#endif
